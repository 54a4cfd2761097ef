"""A client through which a test sends commands by hand."""

from collections import deque
from collections.abc import Callable

import msgspec

from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.machines.stream import ClientStream, StreamClient
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command
from quorate.wire.resp_limits import ReplyLimits


class SentCommand(msgspec.Struct, eq=False):
    """A command and its reply. Times are virtual microseconds.

    Attributes:
        arguments: the name and arguments of the command.
        begun: when it was sent.
        ended: when its reply arrived; None until then.
        reply: valid once `ended` is set.
    """

    arguments: tuple[bytes | str | int, ...]
    begun: int
    ended: int | None = None
    reply: ReceivedReply = None

    @property
    def is_answered(self) -> bool:
        return self.ended is not None


class ManualClient:
    """A plain connection to one server; it never connects again."""

    def __init__(self, scheduler: Scheduler, dial: Callable[[StreamClient], ClientStream]) -> None:
        self._scheduler = scheduler
        self._parser = ReplyParser(ReplyLimits())
        self._unanswered: deque[SentCommand] = deque()
        self._stream = dial(self)

    def send(self, *arguments: bytes | str | int) -> SentCommand:
        """Sends a command without waiting for earlier replies."""
        command = SentCommand(arguments, self._scheduler.now)
        self._unanswered.append(command)
        self._stream.send_to_server(encode_command(*arguments))
        return command

    def connected(self) -> None:
        """Does nothing: `send` does not wait for the connection."""

    def connection_lost(self) -> None:
        self._unanswered.clear()

    def data_received(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            command = self._unanswered.popleft()
            command.ended, command.reply = self._scheduler.now, reply
