"""Validates and encodes a large request over several turns, so that the node stays responsive.

This applies to requests with very many arguments, or with a payload to decode. The work runs as a
pausable task that reads only the request's arguments and its connection, never the data. The
request itself starts when the task has finished, using the time of that later turn.
"""

from collections.abc import Callable
from typing import Final

from quorate.kv.errors import RefusedError
from quorate.node.calls.sizes import pending_bytes
from quorate.node.connections.memory import ClientMemory
from quorate.slices import Slicer, SliceTimer
from quorate.wire.resp_limits import ARGUMENT_BYTES

UNCHECKED_GROWTH_BYTES: Final = 64 * 1024
"""Decoding may enlarge a request by this much even if the node's request memory is full."""


class NeedsParseTaskError(Exception):
    """A request turned out to be long. It has had no effect, and restarts in a `ParseTask`."""


class OutgrownError(RefusedError):
    """A request with its decoded payloads is too large."""


class ParseTask:
    """The pausable task that parses a connection's first unread request."""

    def __init__(
        self,
        task: Callable[[], None],
        arguments: list[bytes],
        memory: ClientMemory,
        timer: SliceTimer | None,
    ) -> None:
        self.begin: Callable[..., None] | None = None
        """Starts the request. The task sets this, and it is called with `now` afterwards."""
        self.grown_bytes = 0
        """How many bytes decoding has added to the request; read-only."""
        self._task = task
        self._arguments = arguments
        self._sent_bytes = 0  # computed on first use
        self._memory = memory
        self._slicer = Slicer(timer)

    @property
    def kept_bytes(self) -> int:
        """A lower bound for the memory of the request."""
        return (self._sent_bytes or ARGUMENT_BYTES * len(self._arguments)) + self.grown_bytes

    def grow(self, size: int) -> None:
        """Counts bytes that decoding adds to the request, or removes. It may pause.

        Raises:
            OutgrownError: the request, or all requests together, would be too large.
        """
        self._sent_bytes = self._sent_bytes or pending_bytes(self._arguments)
        self.grown_bytes += size
        limit = self._memory.max_request_bytes
        if size > 0 and self.kept_bytes > limit:
            raise OutgrownError(f"decoded payload exceeds maximum allowed size ({limit} bytes)")
        if self.grown_bytes > UNCHECKED_GROWTH_BYTES and self._memory.is_overdrawn:
            raise OutgrownError(
                "too many large payloads are being decoded; send it again", code="NOTEXECUTED"
            )

    def advance(self, *, begins_slice: bool) -> bool:
        """Runs the task until it pauses; returns whether it has finished. Exceptions propagate."""
        if begins_slice:
            self._slicer.begin_slice()
        if self._slicer.is_paused:
            self._slicer.resume()
        else:
            self._slicer.run(self._task)
        return not self._slicer.is_paused

    def cancel(self) -> None:
        """Cancels the task, and frees the request."""
        self._slicer.cancel()
        self.begin = None
