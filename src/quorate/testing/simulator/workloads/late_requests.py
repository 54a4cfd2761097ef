"""Requests that the network delivers long after their sender has abandoned the connection."""

import random
from collections.abc import Callable

from quorate.testing.simulator.machines.client_process import Timers
from quorate.testing.simulator.machines.stream import Dial
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command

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
    """Sends commands to a server after a delay, once."""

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
