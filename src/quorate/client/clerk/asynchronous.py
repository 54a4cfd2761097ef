"""The Clerk for asyncio: sockets, a timer and futures around `quorate.client.core.clerk.core`.

The core makes all decisions. This module makes the connections, sends and receives bytes, wakes the
core when it is due, and returns each outcome to its caller.
"""

# Operations have a `timeout`, because only the Clerk can tell whether a write was executed.
# ruff: noqa: ASYNC109

import asyncio
import random
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, Self, TypeVar, cast

from quorate.client.clerk.handles.modes import Async
from quorate.client.clerk.handles.source import HandleSource
from quorate.client.clerk.transactions import AsyncTransaction, run_async_transaction
from quorate.client.connection.access import FilePath, access_to, tls_problem
from quorate.client.connection.stream import Stream, stream_to
from quorate.client.core.clerk import operations
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.deadlines import deadline_after, seconds_until
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.ready import Connect
from quorate.client.core.clerk.requests import Ticket
from quorate.client.core.clerk.script_run import ScriptResult, run_script
from quorate.client.core.errors import ClerkError
from quorate.client.core.settings import ClerkSettings
from quorate.client.core.urls import parse_urls
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.connecting import connect
from quorate.runtime.net.tcp import SentBytes, drop_unacknowledged, keep_alive
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply, encode_commands

Result = TypeVar("Result")
OperationResult = TypeVar("OperationResult")


class AsyncClerk(HandleSource[Async]):
    """An asyncio client of a cluster. Reads are linearizable; writes are executed at most once.

        async with AsyncClerk("127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003") as clerk:
            await clerk.put("greeting", "hello", timeout=5)
            await clerk.get("greeting")  # b"hello"

    Keys and values are bytes; a str is sent as UTF-8. Every operation takes a `timeout` in seconds.
    Without one, a call keeps trying until it succeeds or is refused.

    Every operation can raise:

        NotExecutedError: the operation was not executed and never will be. Its subclass
            `CommandError` means that the servers refuse the command, because its value is too large
            for example. `AccessError` means that TLS, the login or a permission has failed.
        OutcomeUnknownError: the write was executed once or not at all. Reads never raise this.
        TypeError: a key or value is neither bytes nor str.
        ValueError: the timeout is negative or not a number, or a `ttl` is not positive.
        RuntimeError: the Clerk belongs to another event loop, that of its first call.

    The Clerk connects at the first call. Any number of tasks may call it concurrently; they share
    one connection and one session. Cancelling a call ends it like a timeout.

    Args:
        servers: addresses of servers of the cluster: `"HOST:PORT,HOST:PORT,..."`, or several
            strings `"HOST:PORT"`. Some of them are enough, because the Clerk learns the others from
            them. `rediss://USER:PASSWORD@HOST:PORT` asks for TLS and a login.
        username: the user to log in as; `default` if there is only a password.
        password: of that user.
        tls: True for TLS, or a context of your own. `ca` and `cert` imply it.
        ca: a file with the authorities to trust; by default those of the system.
        cert: a file with the Clerk's own certificate, for servers that ask for one.
        key: a file with its private key.
        settings: limits and timeouts.

    Raises:
        ValueError: an address is not of the form `HOST:PORT`, or a file cannot be used.
    """

    def __init__(
        self,
        servers: str | Iterable[str],
        *,
        username: str | bytes | None = None,
        password: str | bytes | None = None,
        tls: ssl.SSLContext | bool | None = None,
        ca: FilePath | None = None,
        cert: FilePath | None = None,
        key: FilePath | None = None,
        settings: ClerkSettings | None = None,
    ) -> None:
        urls = parse_urls(servers)
        access = access_to(urls, username, password, tls, (ca, cert, key))
        settings = settings or ClerkSettings()
        core = ClerkCore(urls.servers, random.Random(), settings, access.login)
        self._driver = _Driver(
            core, access.tls, connect_timeout_s=settings.connect_timeout_us / 1_000_000
        )

    async def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> None:
        """Sets `key` to `value`; with `ttl`, the key expires after as many seconds."""
        await self._driver.execute(operations.put(key, value, ttl), timeout)

    async def compare_and_set(
        self,
        key: bytes | str,
        expected: bytes | str | None,
        value: bytes | str,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Does as `put`, but only if `key` has the value `expected`; returns whether it had.

        If `expected` is None, the key must not exist.
        """
        return await self._driver.execute(
            operations.compare_and_set(key, expected, value, ttl), timeout
        )

    async def append(
        self, key: bytes | str, arg: bytes | str, *, timeout: float | None = None
    ) -> int:
        """Appends `arg` to the value of `key`, or creates the key; returns the new length."""
        return await self._driver.execute(operations.append(key, arg), timeout)

    async def increment(
        self, key: bytes | str, by: int = 1, *, timeout: float | None = None
    ) -> int:
        """Adds `by` to the integer in `key`, or to 0 if there is no such key; returns the sum."""
        return await self._driver.execute(operations.increment(key, by), timeout)

    async def delete(self, key: bytes | str, *, timeout: float | None = None) -> bool:
        """Deletes `key`; returns whether it existed."""
        return await self._driver.execute(operations.delete(key), timeout)

    async def expire(
        self, key: bytes | str, ttl: float | None, *, timeout: float | None = None
    ) -> bool:
        """Lets `key` expire after `ttl` seconds; returns whether the key exists.

        If `ttl` is None, the key does not expire any more. Then this returns whether the key exists
        and would have expired.
        """
        return await self._driver.execute(operations.expire(key, ttl), timeout)

    async def get(self, key: bytes | str, *, timeout: float | None = None) -> bytes:
        """Returns the value of `key`, or `b""` if there is no such key."""
        return await self._driver.execute(operations.get(key), timeout)

    async def get_or_none(self, key: bytes | str, *, timeout: float | None = None) -> bytes | None:
        """Returns the value of `key`, or None if there is no such key."""
        return await self._driver.execute(operations.get_or_none(key), timeout)

    async def exists(self, key: bytes | str, *, timeout: float | None = None) -> bool:
        """Returns whether `key` exists."""
        return await self._driver.execute(operations.exists(key), timeout)

    async def time_to_live(self, key: bytes | str, *, timeout: float | None = None) -> float | None:
        """Returns in how many seconds `key` expires.

        None if it never does, 0.0 if there is no such key.
        """
        return await self._driver.execute(operations.time_to_live(key), timeout)

    def scan(
        self, prefix: bytes | str = b"", *, timeout: float | None = None
    ) -> AsyncIterator[bytes]:
        """Yields all keys that begin with `prefix`, in no particular order.

        The servers are asked for up to 1,000 keys at a time, and `timeout` is for each of these
        reads. A key that exists all the time comes exactly once. One that is created or deleted
        meanwhile comes once or not at all.
        """
        return self._mode(timeout).scan(operations.scan(prefix))

    def _mode(self, timeout: float | None) -> Async:
        return Async(lambda operation: self._driver.execute(operation, timeout))

    async def run_script(
        self,
        source: bytes | str,
        keys: Iterable[bytes | str] = (),
        arguments: Iterable[bytes | str | float] = (),
        *,
        timeout: float | None = None,
    ) -> ScriptResult:
        """Runs a Lua script once, at one instant, with these `KEYS` and `ARGV`.

        Returns its result as bytes, an int, None, or a list of these.

        Raises:
            ScriptError: it does not compile, has failed, or has returned an error.
        """
        return await self._driver.execute(run_script(source, keys, arguments), timeout)

    async def transaction(
        self,
        change: Callable[[AsyncTransaction], Awaitable[Result]],
        *,
        timeout: float | None = None,
    ) -> Result:
        """Runs `await change(t)`. Its reads and writes take effect together. Returns its result.

        `change` reads with `await t.get(...)` and `await t.get_or_none(...)`, and writes with
        `t.put(...)` and `t.delete(...)`. Nothing is written before it returns. Then all writes take
        effect at one instant, if no key that it has read was changed meanwhile. Otherwise it runs
        again from the start, until the timeout. So it should do nothing else that must not happen
        twice.

        `t` also has `list`, `hash` and the other collections. If a write to one fails because of
        what it holds, the other writes stand: `PartlyExecutedError`.

        If `change` raises an exception, nothing is written.
        """
        loop = asyncio.get_running_loop()
        deadline = deadline_after(timeout, _now(loop))

        def execute(operation: Operation[OperationResult]) -> Awaitable[OperationResult]:
            return self._driver.execute(operation, seconds_until(deadline, _now(loop)))

        return await run_async_transaction(change, execute)

    async def close(self) -> None:
        """Closes the connection. Calls in progress end as if they had timed out."""
        await self._driver.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class _Driver:
    """Does the I/O for the core, in one event loop."""

    def __init__(
        self, core: ClerkCore, tls: ssl.SSLContext | None, *, connect_timeout_s: float
    ) -> None:
        self._tls = tls
        self._core = core
        self._connect_timeout_s = connect_timeout_s
        self._loop: asyncio.AbstractEventLoop | None = None
        self._waiting: dict[Ticket, asyncio.Future[Any]] = {}
        self._attempts: dict[int, asyncio.Task[None]] = {}
        self._connections: dict[int, _Connection] = {}
        self._is_turn_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0
        self._closing: set[asyncio.Future[None]] = set()

    async def execute(self, operation: Operation[Result], seconds: float | None) -> Result:
        loop = self._running_loop()
        now = _now(loop)
        ticket = self._core.call(operation, now, deadline_after(seconds, now))
        future: asyncio.Future[Result | ClerkError] = loop.create_future()
        self._waiting[ticket] = future
        self._schedule_turn(loop)
        try:
            result = await future
        finally:
            if self._waiting.pop(ticket, None) is not None:  # the caller was cancelled
                self._core.abandon(ticket, _now(loop))
                self._schedule_turn(loop)
        if isinstance(result, ClerkError):
            raise result
        return result

    async def close(self) -> None:
        loop = self._running_loop()
        self._core.close(_now(loop))
        self._turn(loop)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._closing:
            await asyncio.wait(self._closing)

    # ------------------------------------------------------------------ events of a connection

    def connected(self, connection: "_Connection") -> None:
        loop = self._running_loop()
        attempt = self._attempts.pop(connection.number, None)
        if attempt is None:  # the core dropped the attempt just before it succeeded
            connection.abort()
            return
        self._track_closing(attempt)  # its task is at its last step, so it is not cancelled
        self._connections[connection.number] = connection
        self._core.connected(connection.number, _now(loop))
        self._turn(loop)

    def received(self, connection: "_Connection", data: bytes) -> None:
        loop = self._running_loop()
        now = _now(loop)
        connection.has_sent_more()  # resets it, since progress is reported here in any case
        self._core.progressed(connection.number, now)
        try:
            for reply in connection.receive(data):
                self._core.received(connection.number, reply, now)
        except (ProtocolError, ssl.SSLError) as error:
            problem = tls_problem(error)
            self._core.connection_lost(
                connection.number, now, problem, is_tls_problem=bool(problem)
            )
        self._turn(loop)

    def lost(self, number: int, reason: str = "") -> None:
        loop = self._running_loop()
        self._core.connection_lost(number, _now(loop), reason)
        self._turn(loop)

    # ------------------------------------------------------------------ orders of the core

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop = loop
        elif self._loop is not loop:
            raise RuntimeError("an AsyncClerk belongs to the event loop of its first call")
        return loop

    def _schedule_turn(self, loop: asyncio.AbstractEventLoop) -> None:
        """Has one turn follow all calls that are ready now, so that they share one write."""
        if not self._is_turn_due:
            self._is_turn_due = True
            loop.call_soon(self._turn, loop)

    def _turn(self, loop: asyncio.AbstractEventLoop) -> None:
        self._is_turn_due = False
        ready = self._core.take_ready()
        for number in ready.disconnect:
            self._disconnect(number)
        for to in ready.connect:
            self._attempts[to.number] = loop.create_task(self._connect(to))
        for number, requests in ready.requests.items():
            self._connections[number].send(encode_commands(requests))
        for outcome in ready.outcomes:
            future = self._waiting.pop(outcome.ticket, None)
            if future is not None and not future.cancelled():
                future.set_result(outcome.result)
        self._set_timer(loop)

    def _set_timer(self, loop: asyncio.AbstractEventLoop) -> None:
        """Sets the timer to the core's deadline, unless it goes off earlier, which does no harm."""
        deadline = self._core.deadline()
        if deadline is None or (self._timer is not None and self._timer_at <= deadline):
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = deadline
        self._timer = loop.call_at(deadline / 1_000_000, self._wake, loop)

    def _wake(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        now = _now(loop)
        for number, connection in self._connections.items():
            if connection.has_sent_more():
                self._core.progressed(number, now)
        self._core.wake(now)
        self._turn(loop)

    async def _connect(self, to: Connect) -> None:
        loop = self._running_loop()
        address = parse_address(to.server)
        try:
            connected = await connect(address, timeout_s=self._connect_timeout_s)
            stream = stream_to(to.server, self._tls)
            await loop.create_connection(
                lambda: _Connection(self, to.number, stream), sock=connected
            )
        except OSError as error:
            self.lost(to.number, error.strerror or str(error))

    def _disconnect(self, number: int) -> None:
        attempt = self._attempts.pop(number, None)
        if attempt is not None:
            attempt.cancel()
            self._track_closing(attempt)
        connection = self._connections.pop(number, None)
        if connection is not None:
            connection.abort()
            self._track_closing(connection.closed)

    def _track_closing(self, future: asyncio.Future[None]) -> None:
        """Has `close` wait for this."""
        if not future.done():
            self._closing.add(future)
            future.add_done_callback(self._closing.discard)


class _Connection(asyncio.Protocol):
    """One connection to a server; the core identifies it by its number."""

    def __init__(self, driver: _Driver, number: int, stream: Stream) -> None:
        self.number = number
        self._stream = stream
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._driver = driver
        self._transport: asyncio.Transport | None = None
        self._sent: SentBytes | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's has no such base
        connected = transport.get_extra_info("socket")
        keep_alive(connected)
        self._sent = SentBytes(connected)
        self._driver.connected(self)

    def data_received(self, data: bytes) -> None:
        self._driver.received(self, data)

    def connection_lost(self, exc: Exception | None) -> None:
        del exc  # the core does not need the reason
        self.closed.set_result(None)
        self._driver.lost(self.number)

    def receive(self, data: bytes) -> list[ReceivedReply]:
        """Returns the replies that these bytes complete; raises the errors of the stream."""
        replies, answer = self._stream.receive(data)
        if answer:
            self._write(answer)
        return replies

    def send(self, requests: bytes) -> None:
        try:
            self._write(self._stream.send(requests))
        except ssl.SSLError:
            self.abort()

    def _write(self, data: bytes) -> None:
        assert self._transport is not None
        assert self._sent is not None
        self._transport.write(data)
        self._sent.add(len(data))

    def has_sent_more(self) -> bool:
        """Returns whether the server has acknowledged more bytes since the last call."""
        assert self._transport is not None
        assert self._sent is not None
        if self._transport.is_closing():
            return False
        return self._sent.have_moved(waiting=self._transport.get_write_buffer_size())

    def abort(self) -> None:
        assert self._transport is not None
        if not self._transport.is_closing():
            drop_unacknowledged(self._transport.get_extra_info("socket"))
        self._transport.abort()


def _now(loop: asyncio.AbstractEventLoop) -> int:
    return int(loop.time() * 1_000_000)
