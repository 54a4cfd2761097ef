"""The I/O of an `AsyncClerk`: sockets, a timer and futures around `ClerkCore`.

The core makes all decisions. This module makes the connections, sends and receives bytes, wakes the
core when it is due, and returns each outcome to its caller.
"""

import asyncio
import os
import random
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeVar

from quorate.client.connection.access import Access, tls_problem
from quorate.client.connection.asynchronous import AsyncConnection
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.deadlines import deadline_after
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.ready import Connect
from quorate.client.core.clerk.requests import Arguments, Ticket
from quorate.client.core.errors import ClerkError
from quorate.client.core.settings import ClerkSettings
from quorate.client.drivers.notices import log_outages, outages_at
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply, encode_commands

Result = TypeVar("Result")


class AsyncDriver:
    """Does the I/O for the core, in one event loop."""

    def __init__(self, servers: tuple[str, ...], access: Access, settings: ClerkSettings) -> None:
        self._tls = access.tls
        self._process = 0  # of the first call
        self.outages = outages_at(servers)
        self.core = ClerkCore(servers, random.Random(), settings, access.login, self.outages)
        self._connect_timeout_s = settings.connect_timeout_us / 1_000_000
        self._loop: asyncio.AbstractEventLoop | None = None
        self._waiting: dict[Ticket, asyncio.Future[Any]] = {}
        self._attempts: dict[int, asyncio.Task[None]] = {}
        self._connections: dict[int, AsyncConnection] = {}
        self._is_turn_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0
        self._closing: set[asyncio.Future[None]] = set()

    async def execute(self, operation: Operation[Result], seconds: float | None) -> Result:
        loop = self.running_loop()
        now = loop_time_us(loop)
        ticket = self.core.call(operation, now, deadline_after(seconds, now))
        future: asyncio.Future[Result | ClerkError] = loop.create_future()
        self._waiting[ticket] = future
        self._schedule_turn(loop)
        try:
            result = await future
        finally:
            if self._waiting.pop(ticket, None) is not None:  # the caller was cancelled
                self.core.abandon(ticket, loop_time_us(loop))
                self._schedule_turn(loop)
        if isinstance(result, ClerkError):
            raise result
        return result

    async def close(self, final_requests: Sequence[Arguments] = ()) -> None:
        loop = self.running_loop()
        if self._process == os.getpid():  # after a fork, the sessions belong to the parent
            for number, requests in self.core.final_requests(final_requests).items():
                connection = self._connections.pop(number)
                connection.close_after(encode_commands(requests))
                self._track_closing(connection.closed)
        self.core.close(loop_time_us(loop))
        self._turn(loop)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._closing:
            await asyncio.wait(self._closing)

    # ------------------------------------------------------------------ events of a connection

    def received(self, number: int, replies: list[ReceivedReply]) -> None:
        loop = self.running_loop()
        now = loop_time_us(loop)
        if number in self._connections:
            self._connections[number].take_progress()  # resets it: progress is reported next
        self.core.progressed(number, now)
        for reply in replies:
            self.core.received(number, reply, now)
        self._turn(loop)

    def lost(self, number: int, reason: str, *, is_tls_problem: bool = False) -> None:
        loop = self.running_loop()
        self.core.connection_lost(number, loop_time_us(loop), reason, is_tls_problem=is_tls_problem)
        self._turn(loop)

    # ------------------------------------------------------------------ actions that the core
    # requests

    def running_loop(self) -> asyncio.AbstractEventLoop:
        """Returns the running loop; raises `RuntimeError` if the first call had another."""
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop, self._process = loop, os.getpid()
        elif self._loop is not loop:
            raise RuntimeError("an AsyncClerk belongs to the event loop of its first call")
        return loop

    def _schedule_turn(self, loop: asyncio.AbstractEventLoop) -> None:
        """Schedules one turn after all calls that are ready now, so that they share one write."""
        if not self._is_turn_due:
            self._is_turn_due = True
            loop.call_soon(self._turn, loop)

    def _turn(self, loop: asyncio.AbstractEventLoop) -> None:
        self._is_turn_due = False
        ready = self.core.take_ready()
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
        log_outages(self.outages)

    def _set_timer(self, loop: asyncio.AbstractEventLoop) -> None:
        """Sets the timer to the core's deadline, unless it fires earlier, which is harmless."""
        deadline = self.core.deadline()
        if deadline is None or (self._timer is not None and self._timer_at <= deadline):
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = deadline
        self._timer = loop.call_at(deadline / 1_000_000, self._wake, loop)

    def _wake(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        now = loop_time_us(loop)
        for number, connection in self._connections.items():
            if connection.take_progress():
                self.core.progressed(number, now)
        self.core.wake(now)
        self._turn(loop)

    async def _connect(self, to: Connect) -> None:
        loop = self.running_loop()
        connection = AsyncConnection(to.server, self._tls, _Listener(self, to.number))
        try:
            await connection.open(timeout_s=self._connect_timeout_s)
        except OSError as error:
            self.lost(to.number, error.strerror or str(error))
            return
        if self._attempts.pop(to.number, None) is None:  # the core has just dropped the attempt
            self._abort(connection)
            return
        self._connections[to.number] = connection
        self.core.connected(to.number, loop_time_us(loop))
        self._turn(loop)

    def _disconnect(self, number: int) -> None:
        attempt = self._attempts.pop(number, None)
        if attempt is not None:
            attempt.cancel()
            self._track_closing(attempt)
        connection = self._connections.pop(number, None)
        if connection is not None:
            self._abort(connection)

    def _abort(self, connection: AsyncConnection) -> None:
        connection.abort()
        self._track_closing(connection.closed)

    def _track_closing(self, future: asyncio.Future[None]) -> None:
        """Makes `close` wait for this future."""
        if not future.done():
            self._closing.add(future)
            future.add_done_callback(self._closing.discard)


class _Listener(NamedTuple):
    """Reports the events of a connection under the number that the core gave it."""

    driver: AsyncDriver
    number: int

    def replies_arrived(self, replies: list[ReceivedReply]) -> None:
        self.driver.received(self.number, replies)

    def connection_lost(self, error: Exception | None) -> None:
        problem = tls_problem(error)
        reason = str(error) if isinstance(error, ProtocolError) else problem
        self.driver.lost(self.number, reason, is_tls_problem=bool(problem))


def loop_time_us(loop: asyncio.AbstractEventLoop) -> int:
    return int(loop.time() * 1_000_000)
