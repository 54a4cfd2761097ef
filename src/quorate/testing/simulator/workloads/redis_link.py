"""The driver of a simulated `quorate.Redis`: carries out the steps of `client.core.pipelines`.

Besides the faults of the run, it loses replies, and lets requests arrive after their link is gone.
"""

import random
from collections.abc import Callable
from functools import partial
from typing import Any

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
from quorate.testing.simulator.machines.client_process import Timers
from quorate.testing.simulator.machines.stream import Dial
from quorate.testing.simulator.workloads.late_requests import deliver_late, draw_delay_us
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_commands

_MISHAPS = (0.0, 0.03, 0.15)
"""The share of exchanges that lose their replies, and the share that arrive late."""
_TIMEOUTS_US = (200_000, 1_000_000, 5_000_000)

Done = Callable[[StepResult], None]


class RedisLink:
    """Carries out one step at a time.

    Attributes:
        mishaps: the probability of a lost reply, and of a late request.
        late: how many requests have yet to arrive.
        timeout_us: how long it waits for a connection or a reply.
    """

    def __init__(self, *, dial: Dial, scheduler: Timers, rng: random.Random) -> None:
        self.mishaps = rng.choice(_MISHAPS)
        self.late = 0
        self.timeout_us = rng.choice(_TIMEOUTS_US)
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
