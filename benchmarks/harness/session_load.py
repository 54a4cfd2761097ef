"""The data and the writes of `benchmarks.large_data`: 100-byte values, half of them with a TTL."""

import contextlib
import random
from collections import Counter
from collections.abc import AsyncIterator, Iterator

from benchmarks.harness.write_load import TIMEOUT_S, key_of, send_all

from quorate.client.connection.ask import ask
from quorate.tools.bench.load import Load
from quorate.wire.resp_client import encode_command

RATE = 1500
VALUE = b"v" * 100
WRITE_BYTES = len(key_of(0)) + len(VALUE)
PADDING_BYTES = 2 * 1024 * 1024

_TTL_S = b"86400"
_CONNECTIONS = 50
_KEYS_PER_SCRIPT = 500
_BURST_ENTRIES = 2000
_BURST_PIPELINE = 500
_PADDING_VALUE = bytes(16 * 1024)
_FILL = """
for n = tonumber(ARGV[1]), ARGV[2] - 1 do
    local key = string.format('key:%012d', n)
    if n % 2 == 0 then
        redis.call('SET', key, ARGV[3], 'EX', ARGV[4])
    else
        redis.call('SET', key, ARGV[3])
    end
end
"""
_EXPIRE = """
for n = tonumber(ARGV[1]), ARGV[2] - 1 do
    redis.call('PEXPIREAT', string.format('key:%012d', n), ARGV[3])
end
"""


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
        """Creates all keys. Scripts keep the log short, which avoids most snapshots."""
        await self._run_script(_FILL, self._keys, VALUE, _TTL_S)

    async def expire(self, keys: int, *, at_ms: int) -> None:
        """Gives this number of keys the same deadline."""
        await self._run_script(_EXPIRE, keys, b"%d" % at_ms)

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

    async def _run_script(self, script: str, keys: int, *arguments: bytes) -> None:
        spans = ((n, min(n + _KEYS_PER_SCRIPT, keys)) for n in range(0, keys, _KEYS_PER_SCRIPT))
        calls = (encode_command("EVAL", script, "0", *map(str, span), *arguments) for span in spans)
        await send_all(self._server, calls, pipeline=2)
