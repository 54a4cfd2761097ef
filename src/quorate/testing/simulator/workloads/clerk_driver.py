"""The driver of a simulated Clerk: gives the production core its connections and its timer."""

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.ready import Connect
from quorate.client.core.clerk.requests import Ticket
from quorate.testing.simulator.machines.client_process import Timers
from quorate.testing.simulator.machines.stream import Dial
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_commands

OnResult = Callable[[Any], None]
"""Receives the result of an operation, or its `ClerkError`."""


class ClerkDriver:
    """Executes operations that do not wait, any number at a time."""

    def __init__(self, core: ClerkCore, *, dial: Dial, timers: Timers) -> None:
        self.core = core
        self._dial = dial
        self._timers = timers
        self._links: dict[int, _ClerkLink] = {}
        self._pending: dict[Ticket, OnResult] = {}
        self._timer = 0

    @property
    def is_idle(self) -> bool:
        return not self._pending

    def call(self, operation: Operation[Any], deadline: int | None, on_result: OnResult) -> None:
        self._pending[self.core.call(operation, self._timers.now, deadline)] = on_result
        self._drain()

    def break_connections(self) -> None:
        for link in self._links.values():
            link.stream.close()

    def _drain(self) -> None:
        ready = self.core.take_ready()
        for number in ready.disconnect:
            self._links.pop(number).close()
        for connect in ready.connect:
            self._links[connect.number] = _ClerkLink(self, connect, self._dial)
        for number, requests in ready.requests.items():
            self._links[number].stream.send_to_server(encode_commands(requests))
        for outcome in ready.outcomes:
            self._pending.pop(outcome.ticket)(outcome.result)
        self._set_timer()

    def _set_timer(self) -> None:
        due = self.core.deadline()
        if due is None or (self._timer and self._timer <= due):
            return
        self._timer = due
        self._timers.at(due, partial(self._wake, due))

    def _wake(self, due: int) -> None:
        if self._timer == due:
            self._timer = 0
            for number, link in self._links.items():
                if link.take_progress():
                    self.core.progressed(number, self._timers.now)
            self.core.wake(self._timers.now)
            self._drain()

    # ------------------------------------------------------------------ called by its links

    def link_connected(self, number: int) -> None:
        self.core.connected(number, self._timers.now)
        self._drain()

    def link_received(self, number: int, replies: list[ReceivedReply]) -> None:
        self._links[number].take_progress()  # it is reported here, not when the timer is due
        self.core.progressed(number, self._timers.now)
        for reply in replies:
            self.core.received(number, reply, self._timers.now)
        self._drain()

    def link_lost(self, number: int) -> None:
        self.core.connection_lost(number, self._timers.now)
        self._drain()


class _ClerkLink:
    """One connection of a Clerk."""

    def __init__(self, driver: ClerkDriver, connect: Connect, dial: Dial) -> None:
        self._number = connect.number
        self._driver: ClerkDriver | None = driver
        self._arrived_bytes = 0
        self._replies = ReplyParser()
        self.stream = dial(connect.server, self)

    def take_progress(self) -> bool:
        """Returns whether more of the requests has reached the server since the last call."""
        before, self._arrived_bytes = self._arrived_bytes, self.stream.arrived_bytes
        return self._arrived_bytes > before

    def close(self) -> None:
        """Closes the connection, and reports no further events to the Clerk."""
        self._driver = None
        self.stream.close()

    def connected(self) -> None:
        if self._driver is not None:
            self._driver.link_connected(self._number)

    def data_received(self, data: bytes) -> None:
        if self._driver is not None:
            self._driver.link_received(self._number, self._replies.receive(data))

    def connection_lost(self) -> None:
        if self._driver is not None:
            self._driver.link_lost(self._number)
