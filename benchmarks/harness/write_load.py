"""The load of `quorate bench` with plain `SET`s, and tables of latencies and stalls.

The time of each write is kept. A write that fails ends the benchmark.
"""

import asyncio
import contextlib
import random
from array import array
from collections.abc import AsyncIterator, Coroutine, Iterator
from typing import NamedTuple

import uvloop
from benchmarks.harness.cluster_watch import Span, Stall, is_within

from quorate.cli.bench.generator import Load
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

    due: array[float]
    latency: array[float]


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


def percentile(ordered: list[float], fraction: float) -> float:
    return ordered[min(len(ordered) - 1, int(len(ordered) * fraction))]


def show_latencies(name: str, latencies: list[float]) -> list[float]:
    """Prints a row, and returns p50, p99 and p99.9 in milliseconds."""
    ordered = sorted(latencies) or [0.0]
    shown = [percentile(ordered, fraction) * 1e3 for fraction in (0.5, 0.99, 0.999)]
    print(
        f"  {name:30} {len(latencies):9,} {shown[0]:9.2f} {shown[1]:9.2f} {shown[2]:9.2f}"
        f" {ordered[-1] * 1e3:9.2f}",
        flush=True,
    )
    return shown


def show_latency_header() -> None:
    print(f"\n{'latency, ms':32} {'writes':>9} {'p50':>9} {'p99':>9} {'p99.9':>9} {'max':>9}")


def show_stall_header() -> None:
    print(f"\n{'event loops, longest ms':32} {'stall':>9} {'CPU':>9} {'gc':>9} {'>20 ms':>9}")


def show_stalls(name: str, stalls: list[Stall]) -> None:
    longest = max((s.seconds for s in stalls), default=0.0)
    work = max((min(s.work, s.seconds) for s in stalls), default=0.0)
    collecting = max((s.collecting for s in stalls), default=0.0)
    long = sum(s.seconds > 0.02 for s in stalls)
    milliseconds = "".join(f" {each * 1e3:9.1f}" for each in (longest, work, collecting))
    print(f"  {name:30}{milliseconds} {long:9}", flush=True)


def show_comparison(sample: Sample, spans: list[Span], start: float) -> None:
    """Compares the writes that were due during a snapshot of any node with the others."""
    during: list[float] = []
    otherwise: list[float] = []
    for due, latency in zip(sample.due, sample.latency, strict=True):
        if due > start + 1:
            (during if is_within(due, spans) else otherwise).append(latency)
    show_latency_header()
    shown = show_latencies("during snapshots", during)
    reference = show_latencies("otherwise", otherwise)
    p50, p99, p999 = (a / b for a, b in zip(shown, reference, strict=True))
    print(f"  ratio: p50 {p50:.2f}, p99 {p99:.2f}, p99.9 {p999:.2f}", flush=True)
