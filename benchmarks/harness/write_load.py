"""The load of `quorate bench` with plain `SET`s, which keeps the time of each write.

A write that fails ends the benchmark.
"""

import asyncio
import contextlib
import random
from array import array
from collections.abc import AsyncIterator, Coroutine, Iterator
from typing import NamedTuple

import uvloop

from quorate.tools.bench.load import Load
from quorate.wire.resp_client import encode_command

KEYS_PER_REQUEST = 200
REQUESTS_AHEAD = 8
TIMEOUT_S = 120.0


def key_of(number: int) -> bytes:
    """Returns a key of 16 bytes."""
    return b"key:%012d" % number


class Sample(NamedTuple):
    """The writes that were answered in some period.

    Attributes:
        due: when each write was due, in seconds of the monotonic clock, as `perf_counter` tells.
        latency: how much later it was answered, in seconds.
    """

    due: "array[float]"
    latency: "array[float]"


class Samples:
    """Records the outcomes of a load."""

    def __init__(self) -> None:
        self._sample = Sample(array("d"), array("d"))
        self._failure = ""

    def answered(self, due_us: int, now_us: int) -> None:
        self._sample.due.append(due_us / 1e6)
        self._sample.latency.append((now_us - due_us) / 1e6)

    def failed(self, reason: str, count: int) -> None:
        self._failure = f"{count} writes have failed: {reason}"

    def check(self) -> None:
        assert not self._failure, self._failure

    def take(self) -> Sample:
        sample, self._sample = self._sample, Sample(array("d"), array("d"))
        return sample


async def send_all(
    server: str, requests: Iterator[bytes], *, connections: int = 1, pipeline: int = REQUESTS_AHEAD
) -> None:
    """Sends encoded commands as fast as they are answered."""
    samples = Samples()
    with contextlib.closing(Load(samples, timeout_s=TIMEOUT_S)) as load:
        await load.connect([server], connections, timeout_s=TIMEOUT_S)
        await load.send_all(requests, pipeline=pipeline)
    samples.check()


class WriteLoad:
    """Connections to one server that write to random keys.

    Args:
        address: `HOST:PORT`.
        keys: the number of different keys.
        value_bytes: the size of each value.
    """

    def __init__(self, address: str, *, keys: int, value_bytes: int) -> None:
        self._address = address
        self._rng = random.Random(1)
        self._keys = keys
        self._value = bytes(64 + n % 26 for n in range(value_bytes))
        self._samples = Samples()
        self._load = Load(self._samples, timeout_s=TIMEOUT_S)

    async def connect(self, count: int) -> None:
        await self._load.connect([self._address], count, timeout_s=TIMEOUT_S)

    def close(self) -> None:
        self._load.close()

    def take_sample(self) -> Sample:
        """Returns the writes that were answered since the last call."""
        return self._samples.take()

    @contextlib.asynccontextmanager
    async def closed(self) -> AsyncIterator[None]:
        """Keeps one write in progress on each connection, and waits for all replies at the end."""
        async with self._load.at_full_speed(iter(self._request, None)):
            yield
        self._samples.check()

    @contextlib.asynccontextmanager
    async def steady(self, rate: float) -> AsyncIterator[None]:
        """Sends writes at a constant rate per second, and waits for all replies at the end."""
        async with self._load.at_rate(iter(self._request, None), rate):
            yield
        self._samples.check()

    async def fill(self) -> None:
        """Writes each key once."""
        await send_all(self._address, map(self._filling, range(0, self._keys, KEYS_PER_REQUEST)))

    def _filling(self, first: int) -> bytes:
        numbers = range(first, min(first + KEYS_PER_REQUEST, self._keys))
        return encode_command("MSET", *(word for n in numbers for word in (key_of(n), self._value)))

    def _request(self) -> bytes:
        return encode_command(b"SET", key_of(int(self._rng.random() * self._keys)), self._value)


def run(main: Coroutine[object, object, None]) -> None:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main)
