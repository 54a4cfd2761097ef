"""Measures the replies that are on their way from a node, so that they count as buffers."""

from collections.abc import Callable

from quorate.client.core.pipelines.replies import RawParser, RawReply
from quorate.client.core.pipelines.requests import LinkRequest

LARGE_BYTES = 16 * 1024


def reply_bytes(request: LinkRequest) -> int:
    """Returns the size of the replies that a link has collected and not discarded."""
    return sum(len(reply.data) for reply in request.replies if reply) if request.replies else 0


class ReplyMeter:
    """Calls `on_growth` after a link's turn if `step_bytes` more have arrived; always for 0."""

    def __init__(self, on_growth: Callable[[], None], step_bytes: int) -> None:
        self.partial_bytes = 0
        """Of the incomplete reply on the connection that was read last."""
        self.new_bytes = 0
        self._on_growth = on_growth
        self._step_bytes = step_bytes

    def new_parser(self) -> "MeteredParser":
        return MeteredParser(self)

    def end_turn(self) -> None:
        if self.new_bytes >= self._step_bytes:
            self.new_bytes = 0
            self._on_growth()


class MeteredParser:
    def __init__(self, meter: ReplyMeter) -> None:
        self._meter = meter
        self._parser = RawParser()
        self._partial_bytes = 0

    def receive(self, data: bytes) -> list[RawReply]:
        replies = self._parser.receive(data)
        size = rest = self._partial_bytes + len(data)
        for reply in replies:
            rest -= len(reply.data)
        if replies and size > LARGE_BYTES:  # hiredis would keep a buffer of this size
            self._parser = RawParser()
            self._parser.receive(data[len(data) - rest :])
        self._meter.partial_bytes = self._partial_bytes = rest
        self._meter.new_bytes += len(data)
        return replies
