"""The blocking Clerk: sockets around `quorate.client.core.clerk.core`, which makes all decisions.

The thread that makes a call does the I/O for it, and nothing runs between calls. Only connections
are made in threads of their own, because looking up a name cannot be interrupted.
"""

import _thread
import contextlib
import os
import random
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple, Self, TypeVar

from quorate.client.clerk.handles.modes import Blocking
from quorate.client.clerk.handles.source import HandleSource
from quorate.client.clerk.transactions import Transaction, run_transaction
from quorate.client.connection.access import Access, FilePath, access_to, tls_problem
from quorate.client.connection.stream import Stream, stream_to
from quorate.client.core.clerk import operations
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.deadlines import deadline_after, seconds_until
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.ready import CallOutcome, ClerkReady, Connect
from quorate.client.core.clerk.requests import Ticket
from quorate.client.core.clerk.script_run import ScriptResult, run_script
from quorate.client.core.errors import ClerkError, NotExecutedError
from quorate.client.core.settings import ClerkSettings
from quorate.client.core.urls import parse_urls
from quorate.protocol.addresses import Address, parse_address
from quorate.runtime.net.connecting import connect_blocking
from quorate.runtime.net.tcp import SentBytes, drop_unacknowledged, keep_alive
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply, encode_commands

Result = TypeVar("Result")
OperationResult = TypeVar("OperationResult")

_RECEIVE_BYTES = 64 * 1024


class Clerk(HandleSource[Blocking]):
    """A blocking client of a cluster. Reads are linearizable; writes are executed at most once.

        with Clerk("127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003") as clerk:
            clerk.put("greeting", "hello", timeout=5)
            clerk.get("greeting")  # b"hello"

    Keys and values are bytes; a str is sent as UTF-8. Every method takes a `timeout` in seconds.
    Without one, a call keeps trying until it succeeds or is refused.

    Every method can raise:

        NotExecutedError: the operation was not executed and never will be. Its subclass
            `CommandError` means that the servers refuse the command, because its value is too large
            for example. `AccessError` means that TLS, the login or a permission has failed.
        OutcomeUnknownError: the write was executed once or not at all. Reads never raise this.
        TypeError: a key or value is neither bytes nor str.
        ValueError: the timeout is negative or not a number, or a `ttl` is not positive.
        RuntimeError: this process was forked from the one that made the Clerk.

    The Clerk connects at the first call. Threads may share a Clerk, but their calls take turns; for
    concurrent calls, use one Clerk per thread, or `AsyncClerk`. After a fork, the child process
    needs a Clerk of its own. Ctrl-C ends a call like a timeout.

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
        self._driver = _Driver(urls.servers, access, settings or ClerkSettings())

    def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> None:
        """Sets `key` to `value`; with `ttl`, the key expires after as many seconds."""
        self._driver.execute(operations.put(key, value, ttl), timeout)

    def compare_and_set(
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
        return self._driver.execute(operations.compare_and_set(key, expected, value, ttl), timeout)

    def append(self, key: bytes | str, arg: bytes | str, *, timeout: float | None = None) -> int:
        """Appends `arg` to the value of `key`, or creates the key; returns the new length."""
        return self._driver.execute(operations.append(key, arg), timeout)

    def increment(self, key: bytes | str, by: int = 1, *, timeout: float | None = None) -> int:
        """Adds `by` to the integer in `key`, or to 0 if there is no such key; returns the sum."""
        return self._driver.execute(operations.increment(key, by), timeout)

    def delete(self, key: bytes | str, *, timeout: float | None = None) -> bool:
        """Deletes `key`; returns whether it existed."""
        return self._driver.execute(operations.delete(key), timeout)

    def expire(self, key: bytes | str, ttl: float | None, *, timeout: float | None = None) -> bool:
        """Lets `key` expire after `ttl` seconds; returns whether the key exists.

        If `ttl` is None, the key does not expire any more. Then this returns whether the key exists
        and would have expired.
        """
        return self._driver.execute(operations.expire(key, ttl), timeout)

    def get(self, key: bytes | str, *, timeout: float | None = None) -> bytes:
        """Returns the value of `key`, or `b""` if there is no such key."""
        return self._driver.execute(operations.get(key), timeout)

    def get_or_none(self, key: bytes | str, *, timeout: float | None = None) -> bytes | None:
        """Returns the value of `key`, or None if there is no such key."""
        return self._driver.execute(operations.get_or_none(key), timeout)

    def exists(self, key: bytes | str, *, timeout: float | None = None) -> bool:
        """Returns whether `key` exists."""
        return self._driver.execute(operations.exists(key), timeout)

    def time_to_live(self, key: bytes | str, *, timeout: float | None = None) -> float | None:
        """Returns in how many seconds `key` expires.

        None if it never does, 0.0 if there is no such key.
        """
        return self._driver.execute(operations.time_to_live(key), timeout)

    def scan(self, prefix: bytes | str = b"", *, timeout: float | None = None) -> Iterator[bytes]:
        """Yields all keys that begin with `prefix`, in no particular order.

        The servers are asked for up to 1,000 keys at a time, and `timeout` is for each of these
        reads. A key that exists all the time comes exactly once. One that is created or deleted
        meanwhile comes once or not at all.
        """
        return self._mode(timeout).scan(operations.scan(prefix))

    def _mode(self, timeout: float | None) -> Blocking:
        return Blocking(lambda operation: self._driver.execute(operation, timeout))

    def run_script(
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
        return self._driver.execute(run_script(source, keys, arguments), timeout)

    def transaction(
        self, change: Callable[[Transaction], Result], *, timeout: float | None = None
    ) -> Result:
        """Runs `change(t)`. Its reads and writes take effect together. Returns its result.

        `change` reads with `t.get` and `t.get_or_none`, and writes with `t.put` and `t.delete`.
        Nothing is written before it returns. Then all writes take effect at one instant, if no key
        that it has read was changed meanwhile. Otherwise it runs again from the start, until the
        timeout. So it should do nothing else that must not happen twice.

        `t` also has `list`, `hash` and the other collections. If a write to one fails because of
        what it holds, the other writes stand: `PartlyExecutedError`.

        If `change` raises an exception, nothing is written.
        """
        deadline = deadline_after(timeout, _now())

        def execute(operation: Operation[OperationResult]) -> OperationResult:
            return self._driver.execute(operation, _seconds_until(deadline))

        return run_transaction(change, execute)

    def close(self) -> None:
        """Closes the connection, after waiting for a call that another thread is making."""
        self._driver.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _Driver:
    """Does the I/O for the core, one call at a time."""

    def __init__(self, servers: tuple[str, ...], access: Access, settings: ClerkSettings) -> None:
        self._login = access.login
        self._servers = servers
        self._settings = settings
        self._lock = threading.RLock()
        self._process = os.getpid()
        self._is_closed = False
        self._core = ClerkCore(servers, random.Random(), settings, self._login)
        self._connections = _Connections(settings.connect_timeout_us / 1_000_000, access.tls)
        self._ticket: Ticket | None = None
        # Ctrl-C can interrupt any step. If it interrupts a call, received replies may not have
        # reached the core. If it interrupts the core itself, the core's state may be inconsistent.
        self._is_in_call = False
        self._is_core_running = False

    def execute(self, operation: Operation[Result], timeout: float | None) -> Result:
        if os.getpid() != self._process:
            # Both processes would number writes in one session and read each other's replies.
            raise RuntimeError("a Clerk belongs to the process that made it: make another here")
        deadline = deadline_after(timeout, _now())
        seconds = _seconds_until(deadline)
        lock_timeout = -1 if seconds is None else min(seconds, threading.TIMEOUT_MAX)
        try:
            if not self._lock.acquire(timeout=lock_timeout):
                raise NotExecutedError("not executed: other threads' calls took until the deadline")
            if self._is_closed:
                raise NotExecutedError("the Clerk is closed")
            result: Result | ClerkError = self._call(operation, deadline)
        finally:
            self._release()
        if isinstance(result, ClerkError):
            raise result
        return result

    def close(self) -> None:
        if os.getpid() != self._process:
            return  # the connection belongs to the parent, whose thread may have held the lock
        try:
            self._lock.acquire()
            self._is_closed = True
            self._connections.close()
        finally:
            self._release()

    def _release(self) -> None:
        """Releases the lock if this thread holds it, even if Ctrl-C came just after `acquire`.

        Only its owner can release an RLock, so this is safe if the thread does not hold it.
        """
        with contextlib.suppress(RuntimeError):  # this thread does not hold it
            while True:
                self._lock.release()

    # ------------------------------------------------------------------ one call

    def _call(self, operation: Operation[Any], deadline: int | None) -> Any:  # noqa: ANN401 -- of any operation
        if self._is_in_call:
            self._recover()
        self._is_in_call = True
        events = self._connections.take_events()  # one may have been lost since the last call
        self._is_core_running = True
        self._report(events)
        self._ticket = self._core.call(operation, _now(), deadline)
        outcome = self._advance()
        while outcome is None:
            self._connections.wait(_seconds_until(self._core.deadline()))
            events = self._connections.take_events()
            self._is_core_running = True
            self._report(events)
            outcome = self._advance()
        assert outcome.ticket == self._ticket, "calls take turns"
        self._is_in_call = False
        return outcome.result

    def _advance(self) -> CallOutcome | None:
        """Does what the core says; returns the outcome of the call once there is one."""
        self._core.wake(_now())
        ready = self._core.take_ready()
        self._is_core_running = False
        self._connections.carry_out(ready)
        return ready.outcomes[0] if ready.outcomes else None

    def _recover(self) -> None:
        """Abandons a call that was interrupted.

        The connections are closed, because a request may have been sent in part. If the core was
        interrupted, it is replaced, and the new one opens a new session: no write is executed
        twice, but the interrupted one is not fenced.
        """
        self._connections.close()
        if self._is_core_running:
            self._core = ClerkCore(self._servers, random.Random(), self._settings, self._login)
            self._is_core_running = False
            return
        self._is_core_running = True
        self._core.disconnected(_now())
        if self._ticket is not None:
            self._core.abandon(self._ticket, _now())
        self._is_core_running = False

    def _report(self, events: "list[_Event]") -> None:
        for event in events:
            match event:
                case _Connected(number):
                    self._core.connected(number, _now())
                case _Progressed(number):
                    self._core.progressed(number, _now())
                case _Received(number, reply):
                    self._core.received(number, reply, _now())
                case _Lost(number, reason, is_tls_problem):
                    self._core.connection_lost(
                        number, _now(), reason, is_tls_problem=is_tls_problem
                    )


class _Connected(NamedTuple):
    number: int


class _Progressed(NamedTuple):
    """Bytes have moved on the connection."""

    number: int


class _Received(NamedTuple):
    number: int
    reply: ReceivedReply


class _Lost(NamedTuple):
    """The connection has ended or could not be made."""

    number: int
    reason: str = ""
    is_tls_problem: bool = False


_Event = _Connected | _Progressed | _Received | _Lost


class _Connections:
    """The connections, by the number that the core gave each, and the attempts to make them.

    Only `wait` blocks.
    """

    def __init__(self, connect_timeout: float, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._connect_timeout = connect_timeout
        self._attempts: dict[int, _Attempt] = {}
        self._failed_to_start: list[_Lost] = []
        self._connections: dict[int, _Connection] = {}

    def carry_out(self, ready: ClerkReady) -> None:
        """Closes and makes connections, and sends requests, as the core says."""
        for number in ready.disconnect:
            self._close(number)
        for connect in ready.connect:
            try:
                self._attempts[connect.number] = _Attempt(connect, self._connect_timeout)
            except (OSError, RuntimeError) as error:  # too many open files, or too many threads
                self._failed_to_start.append(_Lost(connect.number, str(error)))
        for number, requests in ready.requests.items():
            self._connections[number].add(encode_commands(requests))
        for connection in self._connections.values():
            connection.send()

    def wait(self, seconds: float | None) -> None:
        """Waits until there may be events, or until the time is up."""
        if self._failed_to_start or any(c.is_lost for c in self._connections.values()):
            return
        if seconds is not None and not self._attempts and not self._connections:
            time.sleep(seconds)
            return
        poll = select.poll()
        for connection in self._connections.values():
            poll.register(connection, connection.awaited_events)
        for attempt in self._attempts.values():
            poll.register(attempt, select.POLLIN)
        poll.poll(None if seconds is None else seconds * 1000)

    def take_events(self) -> list[_Event]:
        """Returns what has happened since the last call, without waiting."""
        events: list[_Event] = [*self._failed_to_start]
        self._failed_to_start.clear()
        for number, connection in self._connections.items():
            connection.send()
            replies = connection.receive()
            if connection.has_progressed():
                events.append(_Progressed(number))
            events += [_Received(number, reply) for reply in replies]
            if connection.is_lost:
                problem = connection.tls_problem
                events.append(_Lost(number, problem, is_tls_problem=bool(problem)))
        for number, attempt in list(self._attempts.items()):
            if attempt.has_ended:
                connected = attempt.take_socket()
                if connected is None:
                    events.append(_Lost(number, attempt.failure))
                else:
                    stream = stream_to(attempt.server, self._tls)
                    self._connections[number] = _Connection(connected, stream)
                    events.append(_Connected(number))
                del self._attempts[number]
        return events

    def close(self) -> None:
        """Ends all connections and attempts."""
        for number in (*self._attempts, *self._connections):
            self._close(number)

    def _close(self, number: int) -> None:
        if number in self._attempts:
            self._attempts.pop(number).abandon()
        if number in self._connections:
            self._connections.pop(number).close()


class _Attempt:
    """A connection that is being made in a thread of its own."""

    def __init__(self, connect: Connect, timeout: float) -> None:
        self.server = connect.server
        self.has_ended = False
        self.failure = ""
        self._socket: socket.socket | None = None
        self._lock = threading.Lock()
        self._is_abandoned = False
        # The thread closes its end of the pair when it is done, which makes this end readable.
        self._end_signal, threads_end = socket.socketpair()
        # Not `Thread.start`, which waits in Python code that Ctrl-C can interrupt. And a thread
        # started like this does not keep the process from exiting.
        _thread.start_new_thread(self._run, (parse_address(connect.server), timeout, threads_end))

    def fileno(self) -> int:
        """Returns a descriptor that becomes readable when the attempt has ended."""
        return self._end_signal.fileno()

    def take_socket(self) -> socket.socket | None:
        """Returns the connection after the attempt `has_ended`; None if it failed."""
        self._end_signal.close()
        return self._socket

    def abandon(self) -> None:
        """Closes the connection now, or as soon as the thread has made it."""
        with self._lock:
            self._is_abandoned = True
            if self._socket is not None:
                self._socket.close()
        self._end_signal.close()

    def _run(self, address: Address, timeout: float, threads_end: socket.socket) -> None:
        connected = None
        with threads_end:
            try:
                connected = connect_blocking(address, timeout_s=timeout)
            except OSError as error:
                self.failure = error.strerror or str(error)
            with self._lock:
                if connected is not None and self._is_abandoned:
                    connected.close()
                self._socket = connected
                self.has_ended = True


class _Connection:
    """A connection to a server. No method blocks."""

    def __init__(self, connected: socket.socket, stream: Stream) -> None:
        self.is_lost = False
        self.tls_problem = ""
        self._socket = connected
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        keep_alive(connected)
        self._outgoing = bytearray()
        self._sent = SentBytes(connected)
        self._has_received = False
        self._stream = stream

    def fileno(self) -> int:
        return self._socket.fileno()

    @property
    def awaited_events(self) -> int:
        """What to poll for."""
        return select.POLLIN | select.POLLOUT if self._outgoing else select.POLLIN

    def receive(self) -> list[ReceivedReply]:
        """Returns the replies that have arrived."""
        replies: list[ReceivedReply] = []
        try:
            while not self.is_lost:
                data = self._socket.recv(_RECEIVE_BYTES)
                received, answer = self._stream.receive(data)
                replies += received
                self._queue(answer)
                self.is_lost = not data
                self._has_received = True
        except BlockingIOError:
            pass
        except (OSError, ProtocolError) as error:
            self._fail(error)
        return replies

    def has_progressed(self) -> bool:
        """Returns whether bytes have moved, in either direction, since the last call."""
        has_received, self._has_received = self._has_received, False
        return self._sent.have_moved(waiting=len(self._outgoing)) or has_received

    def add(self, requests: bytes) -> None:
        """Queues encoded requests."""
        try:
            self._queue(self._stream.send(requests))
        except ssl.SSLError as error:
            self._fail(error)

    def _queue(self, data: bytes) -> None:
        self._outgoing += data
        self._sent.add(len(data))

    def _fail(self, error: Exception) -> None:
        self.is_lost = True
        self.tls_problem = tls_problem(error)

    def send(self) -> None:
        """Sends as many of the queued bytes as the socket accepts."""
        try:
            while self._outgoing:
                del self._outgoing[: self._socket.send(self._outgoing)]
        except BlockingIOError:
            pass
        except OSError:
            self.is_lost = True

    def close(self) -> None:
        """Closes the connection and drops unsent bytes."""
        drop_unacknowledged(self._socket)
        self._socket.close()


def _now() -> int:
    return time.monotonic_ns() // 1000


def _seconds_until(deadline: int | None) -> float | None:
    return seconds_until(deadline, _now())
