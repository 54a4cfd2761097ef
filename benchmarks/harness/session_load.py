"""The data and the writes of `benchmarks.sizes.large_data`: 100-byte values, half with a TTL."""

import contextlib
import random
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from itertools import chain

from benchmarks.harness.write_load import TIMEOUT_S, key_of, send_all

from quorate.cli.bench.generator import Load
from quorate.client.connection.ask import ask
from quorate.wire.resp_client import encode_command

RATE = 1500
VALUE = b"v" * 100
WRITE_BYTES = len(key_of(0)) + len(VALUE)
PADDING_BYTES = 2 * 1024 * 1024

_TTL_S = b"86400"
_CONNECTIONS = 50
_KEYS_PER_REQUEST = 500
_BURST_ENTRIES = 2000
_BURST_PIPELINE = 500
_PADDING_VALUE = bytes(16 * 1024)


class SessionLoad:
    """Writes to one server."""

    def __init__(self, server: str, keys: int) -> None:
        self.writes = 0
        """How many writes `steady` and `burst` have sent."""
        self.failures: Counter[str] = Counter()
        """The failed writes of `steady`, by reason."""
        self._server = server
        self._keys = keys
        self._rng = random.Random(1)

    async def fill(self) -> None:
        """Creates all keys."""
        expiring = _setting(range(0, self._keys, 2), b"EX", _TTL_S)
        lasting = _setting(range(1, self._keys, 2))
        await send_all(self._server, chain(expiring, lasting))

    async def expire(self, keys: int, *, at_ms: int) -> None:
        """Gives this number of keys the same deadline."""
        await send_all(self._server, _setting(range(keys), b"PXAT", b"%d" % at_ms))

    async def pad(self) -> None:
        """Adds `PADDING_BYTES` to the log in very little CPU time."""
        request = encode_command(b"SET", b"padding", _PADDING_VALUE)
        await send_all(self._server, iter([request] * (PADDING_BYTES // len(_PADDING_VALUE))))

    @contextlib.asynccontextmanager
    async def steady(self) -> AsyncIterator[None]:
        """Overwrites `RATE` random keys a second."""
        with contextlib.closing(Load(self, timeout_s=TIMEOUT_S)) as load:
            await load.connect([self._server], _CONNECTIONS, timeout_s=TIMEOUT_S)
            async with load.at_rate(iter(lambda: encode_command(*self._write()), None), RATE):
                yield

    async def burst(self, writes_per_entry: int) -> None:
        """Overwrites some thousand random keys at full speed.

        Each session batch gets its own log entry if the leader runs with `--separate-entries`.
        """
        token = b"1"
        session = b"%d" % await ask(self._server, b"QUORATE.OPEN", token, timeout_s=TIMEOUT_S)

        def batches() -> Iterator[bytes]:
            for number in range(_BURST_ENTRIES):
                words = [b"QUORATE.BATCH", session, token, b"%d" % (1 + number * writes_per_entry)]
                for _ in range(writes_per_entry):
                    write = self._write()
                    words += (b"%d" % len(write), *write)
                yield encode_command(*words)
            yield encode_command(b"QUORATE.CLOSE", session, token)

        await send_all(self._server, batches(), pipeline=_BURST_PIPELINE)

    def answered(self, due_us: int, now_us: int) -> None:
        """Ignores latencies, which depend on the machine's other work."""

    def failed(self, reason: str, count: int) -> None:
        self.failures[reason] += count

    def _write(self) -> tuple[bytes, ...]:
        self.writes += 1
        number = int(self._rng.random() * self._keys)
        return b"SET", key_of(number), VALUE, *(() if number % 2 else (b"EX", _TTL_S))


def _setting(numbers: range, *options: bytes) -> Iterator[bytes]:
    for first in range(0, len(numbers), _KEYS_PER_REQUEST):
        some = numbers[first : first + _KEYS_PER_REQUEST]
        pairs = [word for number in some for word in (key_of(number), VALUE)]
        command = (b"MSETEX", b"%d" % len(some)) if options else (b"MSET",)
        yield encode_command(*command, *pairs, *options)
