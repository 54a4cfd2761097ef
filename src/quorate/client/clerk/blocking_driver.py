"""The I/O of a `Clerk`: sockets around `ClerkCore`, which makes all decisions.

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
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeVar

from quorate.client.connection.access import Access, tls_problem
from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.deadlines import deadline_after, seconds_until
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.ready import CallOutcome, ClerkReady, Connect
from quorate.client.core.clerk.requests import Arguments, Ticket
from quorate.client.core.errors import ClerkError, NotExecutedError
from quorate.client.core.settings import ClerkSettings
from quorate.client.drivers.notices import log_outages, outages_at
from quorate.protocol.addresses import Address, parse_address
from quorate.runtime.clock import monotonic_us
from quorate.runtime.net.connecting import connect_blocking
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply

Result = TypeVar("Result")


class BlockingDriver:
    """Does the I/O for the core, one call at a time."""

    def __init__(self, servers: tuple[str, ...], access: Access, settings: ClerkSettings) -> None:
        self._login = access.login
        self._servers = servers
        self._settings = settings
        self._lock = threading.RLock()
        self._process = os.getpid()
        self._is_closed = False
        self.outages = outages_at(servers)
        self.core = self._new_core()
        self._connections = _Connections(settings.connect_timeout_us / 1_000_000, access.tls)
        self._ticket: Ticket | None = None
        # Ctrl-C can interrupt any step. If it interrupts a call, received replies may not have
        # reached the core. If it interrupts the core itself, the core's state may be inconsistent.
        self._is_in_call = False
        self._is_core_running = False

    def _new_core(self) -> ClerkCore:
        return ClerkCore(self._servers, random.Random(), self._settings, self._login, self.outages)

    def execute(self, operation: Operation[Result], timeout: float | None) -> Result:
        if os.getpid() != self._process:
            # Both processes would number writes in one session and read each other's replies.
            raise RuntimeError("a Clerk belongs to the process that made it: make another here")
        deadline = deadline_after(timeout, monotonic_us())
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
        log_outages(self.outages)
        if isinstance(result, ClerkError):
            raise result
        return result

    def close(self, final_requests: Sequence[Arguments] = ()) -> None:
        if os.getpid() != self._process:
            return  # the connection belongs to the parent, whose thread may have held the lock
        try:
            self._lock.acquire()
            self._is_closed = True
            if not self._is_in_call:  # an interrupted call may have sent half a request
                for number, requests in self.core.final_requests(final_requests).items():
                    self._connections.close_after(number, requests)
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
        self._ticket = self.core.call(operation, monotonic_us(), deadline)
        outcome = self._advance()
        while outcome is None:
            log_outages(self.outages)
            self._connections.wait(_seconds_until(self.core.deadline()))
            events = self._connections.take_events()
            self._is_core_running = True
            self._report(events)
            outcome = self._advance()
        assert outcome.ticket == self._ticket, "calls take turns"
        self._is_in_call = False
        return outcome.result

    def _advance(self) -> CallOutcome | None:
        """Performs the core's actions; returns the outcome of the call once there is one."""
        self.core.wake(monotonic_us())
        ready = self.core.take_ready()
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
            self.core = self._new_core()
            self._is_core_running = False
            return
        self._is_core_running = True
        self.core.disconnected(monotonic_us())
        if self._ticket is not None:
            self.core.abandon(self._ticket, monotonic_us())
        self._is_core_running = False

    def _report(self, events: "list[_Event]") -> None:
        for event in events:
            match event:
                case _Connected(number):
                    self.core.connected(number, monotonic_us())
                case _Progressed(number):
                    self.core.progressed(number, monotonic_us())
                case _Received(number, reply):
                    self.core.received(number, reply, monotonic_us())
                case _Lost(number, reason, is_tls_problem):
                    self.core.connection_lost(
                        number, monotonic_us(), reason, is_tls_problem=is_tls_problem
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
        self._lost: dict[int, _Lost] = {}  # not reported yet
        self._connections: dict[int, BlockingConnection] = {}

    def carry_out(self, ready: ClerkReady) -> None:
        """Closes and makes connections, and sends requests, as the core asks."""
        for number in ready.disconnect:
            self._close(number)
        for connect in ready.connect:
            try:
                self._attempts[connect.number] = _Attempt(connect, self._connect_timeout)
            except (OSError, RuntimeError) as error:  # too many open files, or too many threads
                self._lost[connect.number] = _Lost(connect.number, str(error))
        for number, requests in ready.requests.items():
            try:
                self._connections[number].queue(requests)
                self._connections[number].flush()
            except OSError as error:
                self._note_loss(number, error)

    def wait(self, seconds: float | None) -> None:
        """Waits until there may be events, or until the time is up."""
        if self._lost:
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
        """Returns the events since the last call, without waiting."""
        events: list[_Event] = []
        for number, connection in self._connections.items():
            replies: list[ReceivedReply] = []
            try:
                connection.collect(replies)
                connection.flush()
            except (OSError, ProtocolError) as error:
                self._note_loss(number, error)
            if connection.take_progress():
                events.append(_Progressed(number))
            events += [_Received(number, reply) for reply in replies]
        events += self._lost.values()
        self._lost.clear()
        for number, attempt in list(self._attempts.items()):
            if attempt.has_ended:
                connected = attempt.take_socket()
                if connected is None:
                    events.append(_Lost(number, attempt.failure))
                else:
                    connection = BlockingConnection(connected, attempt.server, self._tls)
                    self._connections[number] = connection
                    events.append(_Connected(number))
                del self._attempts[number]
        return events

    def close(self) -> None:
        """Ends all connections and attempts."""
        for number in (*self._attempts, *self._connections):
            self._close(number)

    def close_after(self, number: int, requests: list[Arguments]) -> None:
        if number in self._connections:
            self._connections.pop(number).close_after(requests)

    def _close(self, number: int) -> None:
        if number in self._attempts:
            self._attempts.pop(number).abandon()
        if number in self._connections:
            self._connections.pop(number).abort()

    def _note_loss(self, number: int, error: Exception) -> None:
        problem = tls_problem(error)
        if problem or number not in self._lost:
            reason = str(error) if isinstance(error, ProtocolError) else problem
            self._lost[number] = _Lost(number, reason, is_tls_problem=bool(problem))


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


def _seconds_until(deadline: int | None) -> float | None:
    return seconds_until(deadline, monotonic_us())
