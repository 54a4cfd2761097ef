"""An application's clients: writers with a connection pool, and caches and subscribers.

Each request takes its own connection from the pool, as in a web server, so a slow reply does not
hold back later requests. A request's last write increments `COUNTER`, which therefore shows how
many requests were executed, whatever their replies said.
"""

import asyncio
import contextlib
import random
import resource
from collections.abc import AsyncIterator, Coroutine
from time import perf_counter
from typing import NamedTuple

from benchmarks.harness.write_load import key_of

from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

COUNTER = b"executed"
VALUE = b"v" * 16
PIPELINE = 32
MAX_CONNECTIONS = min(9_000, resource.getrlimit(resource.RLIMIT_NOFILE)[1] * 2 // 9)
"""Somewhat fewer than the proxy accepts. A request that finds no connection is not offered."""
OK = b"OK"

_SCRIPT = b"""for step = 1, tonumber(ARGV[2]) do redis.call('SET', KEYS[1], ARGV[1]) end
return redis.call('INCR', KEYS[2])"""
_SET = encode_command(b"SET", key_of(0), VALUE).replace(key_of(0), b"%b")
_INCR = encode_command(b"INCR", COUNTER)

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Outcome(NamedTuple):
    sent_at: float
    answered_at: float
    code: bytes
    """`OK`, or the error code of the last write."""


@contextlib.asynccontextmanager
async def running(*coroutines: Coroutine[object, object, None]) -> AsyncIterator[None]:
    """Runs the coroutines in the background, and cancels them at the end."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(each) for each in coroutines]
        yield
        for task in tasks:
            task.cancel()


class Writers:
    """Sends requests, each of which is a script, or a plain pipeline if `script_writes` is 0."""

    def __init__(self, server: str, *, script_writes: int, keys: int, first_key: int = 0) -> None:
        self.outcomes: list[Outcome] = []
        """One for each attempt, in the order of the replies."""
        self._address = parse_address(server)
        self._script_writes = script_writes
        self._keys = keys
        self._first_key = first_key
        self._rng = random.Random(1)
        self._idle: list[Streams] = []
        self._active = 0

    async def fill_pool(self, connections: float) -> None:
        """Connects in advance, so that accepting connections does not slow the proxy down."""
        while len(self._idle) < min(connections, MAX_CONNECTIONS):
            self._idle.append(await asyncio.open_connection(*self._address))

    def close(self) -> None:
        while self._idle:
            self._idle.pop()[1].close()

    def acknowledged(self, begin: float, end: float) -> int:
        return sum(each.code == OK and begin <= each.answered_at < end for each in self.outcomes)

    async def send(self, data: bytes, commands: int = 1) -> Outcome:
        """Sends commands whose replies take one line each."""
        sent_at, replies = perf_counter(), b""
        streams = self._idle.pop() if self._idle else await asyncio.open_connection(*self._address)
        streams[1].write(data)
        while replies.count(b"\n") < commands:
            if not (received := await streams[0].read(65536)):
                raise ConnectionError("the proxy has disconnected a writer")
            replies += received
        self._idle.append(streams)
        last = replies.rsplit(b"\n", 2)[-2]
        return Outcome(sent_at, perf_counter(), last[1:].split()[0] if last[:1] == b"-" else OK)

    @contextlib.asynccontextmanager
    async def at_full_speed(self, clients: int) -> AsyncIterator[None]:
        """Keeps one request in progress for each client, and awaits all replies at the end."""
        is_over = False

        async def repeat() -> None:
            while not is_over:
                await self.request()

        async with asyncio.TaskGroup() as group:
            for _ in range(clients):
                group.create_task(repeat())
            yield
            is_over = True

    async def offer(
        self, group: asyncio.TaskGroup, rate: float, seconds: float, retries: int = 0
    ) -> float:
        """Starts requests in the group, without waiting for replies. Returns the rate reached."""
        began, due, started = perf_counter(), 0, 0
        while (elapsed := perf_counter() - began) < seconds:
            count, due = int(elapsed * rate) - due, int(elapsed * rate)
            for _ in range(min(count, MAX_CONNECTIONS - self._active)):
                group.create_task(self.request(retries))
                started += 1
            await asyncio.sleep(0.005)
        return started / elapsed

    async def repeat(self) -> None:
        """Sends one request after another, until it is cancelled."""
        while True:
            await self.request()

    async def request(self, retries: int = 0) -> None:
        if self._script_writes:
            arguments = (self._key(), COUNTER, VALUE, b"%d" % self._script_writes)
            data = encode_command(b"EVAL", _SCRIPT, b"2", *arguments)
        else:
            data = b"".join([_SET % self._key() for _ in range(PIPELINE - 1)]) + _INCR
        self._active += 1
        for _ in range(1 + retries):
            outcome = await self.send(data, 1 if self._script_writes else PIPELINE)
            self.outcomes.append(outcome)
            if outcome.code == OK:
                break
        self._active -= 1

    def _key(self) -> bytes:
        return key_of(self._first_key + int(self._rng.random() * self._keys))


class Listeners:
    """A subscriber and each kind of client-side cache. Like libraries, they reconnect at once."""

    NEWS = b"SET cached 1\r\nPUBLISH news 1\r\n"
    """Two writes that concern all listeners."""
    _CACHE = b"HELLO 3\r\nCLIENT TRACKING ON\r\nGET cached\r\n"
    _SUBSCRIBE = b"SUBSCRIBE news\r\n"

    def __init__(self) -> None:
        self.disconnects = 0
        self._ready = asyncio.Semaphore(0)

    @contextlib.asynccontextmanager
    async def connected(self, server: str) -> AsyncIterator[None]:
        setups = (self._SUBSCRIBE, self._CACHE, self._CACHE + self._SUBSCRIBE, None)
        async with running(*(self._listen(server, setup) for setup in setups)):
            for _ in setups:
                await self._ready.acquire()
            yield

    async def _listen(self, server: str, setup: bytes | None) -> None:
        """Keeps one listener connected. Without a setup, it is a RESP2 cache with `REDIRECT`."""
        while True:
            with contextlib.suppress(OSError, EOFError), contextlib.ExitStack() as stack:
                reader, writer = await asyncio.open_connection(*parse_address(server))
                stack.callback(writer.close)
                writer.write(b"CLIENT ID\r\n")
                target = (await reader.readuntil())[1:]
                await _set_up((reader, writer), setup or b"SUBSCRIBE __redis__:invalidate\r\n")
                if setup is None:
                    cache = await asyncio.open_connection(*parse_address(server))
                    stack.callback((writer := cache[1]).close)
                    await _set_up(cache, b"CLIENT TRACKING ON REDIRECT %bGET cached\r\n" % target)
                self._ready.release()
                while True:
                    if b"invalidate" in await reader.readuntil():
                        writer.write(b"GET cached\r\n")
            self.disconnects += 1
            await asyncio.sleep(0.05)


async def _set_up(streams: Streams, commands: bytes) -> None:
    streams[1].write(commands + b"PING ready\r\n")
    while (line := await streams[0].readuntil()) != b"ready\r\n":
        if line.startswith(b"-"):
            raise ConnectionError(line)
