"""The simulated drivers of production's two client cores: their connections and their timers.

`ClerkDriver` drives the core of a Clerk. `RedisLink` carries out the steps of
`client.core.pipelines`, the core of `quorate.Redis`. Besides the faults of the run, it loses
replies, and lets requests arrive long after their sender has abandoned the connection.
"""

import random
from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.ready import Connect
from quorate.client.core.clerk.requests import Ticket
from quorate.client.core.pipelines.steps import (
    Exchange,
    Listen,
    OpenLink,
    Pause,
    Step,
    StepResult,
    Words,
)
from quorate.protocol.replies import ErrorReply
from quorate.testing.simulator.machines.network import Dial
from quorate.testing.simulator.machines.process import Timers
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command, encode_commands

# ---------------------------------------------------------------------- a Clerk

OnResult = Callable[[Any], None]
"""Receives the result of an operation, or its `ClerkError`."""


class ClerkDriver:
    """Executes operations that do not wait, any number at a time."""

    def __init__(self, core: ClerkCore, *, dial: Dial, timers: Timers) -> None:
        self._core = core
        self._dial = dial
        self._timers = timers
        self._links: dict[int, _ClerkLink] = {}
        self._pending: dict[Ticket, OnResult] = {}
        self._timer = 0

    @property
    def is_idle(self) -> bool:
        return not self._pending

    def call(self, operation: Operation[Any], deadline: int | None, on_result: OnResult) -> None:
        self._pending[self._core.call(operation, self._timers.now, deadline)] = on_result
        self._drain()

    def break_connections(self) -> None:
        for link in self._links.values():
            link.stream.close()

    def _drain(self) -> None:
        ready = self._core.take_ready()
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
        due = self._core.deadline()
        if due is None or (self._timer and self._timer <= due):
            return
        self._timer = due
        self._timers.at(due, partial(self._wake, due))

    def _wake(self, due: int) -> None:
        if self._timer == due:
            self._timer = 0
            for number, link in self._links.items():
                if link.take_progress():
                    self._core.progressed(number, self._timers.now)
            self._core.wake(self._timers.now)
            self._drain()

    # ------------------------------------------------------------------ called by its links

    def link_connected(self, number: int) -> None:
        self._core.connected(number, self._timers.now)
        self._drain()

    def link_received(self, number: int, replies: list[ReceivedReply]) -> None:
        self._links[number].take_progress()  # it is reported here, not when the timer is due
        self._core.progressed(number, self._timers.now)
        for reply in replies:
            self._core.received(number, reply, self._timers.now)
        self._drain()

    def link_lost(self, number: int) -> None:
        self._core.connection_lost(number, self._timers.now)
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


# ---------------------------------------------------------------------- quorate.Redis

_MISHAPS = (0.0, 0.03, 0.15)
"""The share of exchanges that lose their replies, and the share that arrive late."""
_TIMEOUTS_US = (200_000, 1_000_000, 5_000_000)

Done = Callable[[StepResult], None]


class RedisLink:
    """Carries out one step at a time."""

    def __init__(self, *, dial: Dial, scheduler: Timers, rng: random.Random) -> None:
        self.mishaps = rng.choice(_MISHAPS)
        """The probability of a lost reply, and of a late request."""
        self.late = 0
        """How many requests have yet to arrive."""
        self.timeout_us = rng.choice(_TIMEOUTS_US)
        """How long it waits for a connection or a reply."""
        self._dial = dial
        self._scheduler = scheduler
        self._rng = rng
        self._socket: _Socket | None = None
        self._result = StepResult()
        self._awaited = 0
        self._done: Done | None = None

    @property
    def is_linked(self) -> bool:
        """Whether it has a link, which the server may have ended."""
        return self._socket is not None

    def carry_out(self, step: Step | Listen, done: Done) -> None:
        """Begins a step; `done` is called later, unless `drop` comes first."""
        if isinstance(step, OpenLink):
            self.drop()
        self._done, self._result = done, StepResult()
        match step:
            case Pause(duration_us):
                self._end_after(duration_us, None)
            case OpenLink(address):
                self._socket = _Socket(self, address, self._dial)
                self._end_after(self.timeout_us, "no connection")
            case Exchange(commands):
                self._exchange(commands)
            case Listen(commands, timeout_us):
                self._listen(commands, timeout_us)

    def drop(self) -> None:
        """Closes the link, and abandons the present step."""
        socket, self._socket, self._done = self._socket, None, None
        if socket is not None:
            socket.stream.close()

    def break_connection(self) -> None:
        if self._socket is not None:
            self._socket.stream.close()

    def _exchange(self, commands: list[Words]) -> None:
        socket = self._socket
        if socket is None or socket.is_lost:
            self._end_after(1, "the node has ended the connection")
            return
        self._result.is_sent, self._awaited = True, len(commands)
        if self._rng.random() < self.mishaps:
            self.late += 1
            deliver_late(
                [tuple(words) for words in commands],
                socket.address,
                self._count_arrival,
                dial=self._dial,
                scheduler=self._scheduler,
                delay_us=draw_delay_us(self._rng),
            )
            socket.stream.close()
        else:
            socket.stream.send_to_server(encode_commands(commands))
        self._end_after(self.timeout_us, "no reply")

    def _listen(self, commands: list[Words], timeout_us: int) -> None:
        socket = self._socket
        if socket is None or socket.is_lost:
            self._end_after(1, "the node has ended the connection")
            return
        self._awaited = 1
        if commands:
            socket.stream.send_to_server(encode_commands(commands))
        self._end_after(timeout_us, None)

    def _count_arrival(self, _replies: list[ReceivedReply]) -> None:
        self.late -= 1

    def _end_after(self, duration_us: int, failure: str | None) -> None:
        self._scheduler.after(duration_us, partial(self._end, self._result, failure))

    def _end(self, result: StepResult, failure: str | None) -> None:
        done = self._done
        if done is None or result is not self._result:
            return
        self._done, self._awaited = None, 0
        if failure is not None:
            result.failure = OSError(failure)
            self.drop()
        result.now = self._scheduler.now
        done(result)

    # ------------------------------------------------------------------ called by its sockets

    def connected(self, socket: "_Socket") -> None:
        if socket is self._socket:
            socket.is_open = True
            self._end(self._result, None)

    def received(self, socket: "_Socket", replies: list[ReceivedReply]) -> None:
        if socket is not self._socket or not replies:
            return
        if self._rng.random() < self.mishaps:
            self._end(self._result, "the reply was lost")
            return
        self._result.replies += map(_with_exceptions, replies)
        if 0 < self._awaited <= len(self._result.replies):
            self._end(self._result, None)

    def lost(self, socket: "_Socket") -> None:
        if socket is self._socket and (self._awaited or not socket.is_open):
            self._end(self._result, "the connection was lost")


class _Socket:
    def __init__(self, link: RedisLink, address: str, dial: Dial) -> None:
        self.address = address
        self.is_open = False
        self.is_lost = False
        self._link = link
        self._parser = ReplyParser()
        self.stream = dial(address, self)

    def connected(self) -> None:
        self._link.connected(self)

    def data_received(self, data: bytes) -> None:
        self._link.received(self, self._parser.receive(data))

    def connection_lost(self) -> None:
        self.is_lost = True
        self._link.lost(self)


def _with_exceptions(reply: ReceivedReply) -> Any:  # noqa: ANN401 - a reply
    if isinstance(reply, list):
        return [_with_exceptions(each) for each in reply]
    return Exception(str(reply)) if isinstance(reply, ErrorReply) else reply


# ---------------------------------------------------------------------- late requests

_DELAYS_US = (50_000, 1_000_000, 5_000_000)
"""The longest delay of a request is one of these."""
_REPLY_TIMEOUT_US = 1_000_000

Command = tuple[str | bytes | int, ...]
OnEnd = Callable[[list[ReceivedReply]], None]
"""Receives the replies that have arrived; some or all may be missing."""


def draw_delay_us(rng: random.Random) -> int:
    return rng.randrange(1, rng.choice(_DELAYS_US))


def deliver_late(
    commands: list[Command],
    address: str,
    on_end: OnEnd,
    *,
    dial: Dial,
    scheduler: Timers,
    delay_us: int,
) -> None:
    """Sends commands to a server after a delay, once, on a connection of their own."""

    def deliver() -> None:
        _Delivery(commands, address, on_end, dial, scheduler)

    scheduler.after(delay_us, deliver)


class _Delivery:
    def __init__(
        self, commands: list[Command], address: str, on_end: OnEnd, dial: Dial, scheduler: Timers
    ) -> None:
        self._commands = commands
        self._on_end = on_end
        self._parser = ReplyParser()
        self._replies: list[ReceivedReply] = []
        self._stream = dial(address, self)
        scheduler.after(_REPLY_TIMEOUT_US, self._stream.close)

    def connected(self) -> None:
        self._stream.send_to_server(b"".join([encode_command(*each) for each in self._commands]))

    def data_received(self, data: bytes) -> None:
        self._replies += self._parser.receive(data)
        if len(self._replies) == len(self._commands):
            self._stream.close()

    def connection_lost(self) -> None:
        self._on_end(self._replies)
