"""Requests with very many arguments, which are checked and encoded over several turns.

The job of such a request looks at its arguments and its connection, never at the data. What begins
the request comes after the job, with the time of that turn.
"""

from collections.abc import Callable

from quorate.slices import Slicer, SliceTimer
from quorate.wire.resp_limits import ARGUMENT_BYTES


class LongRequest:
    """The job for the first unread request of a connection.

    Attributes:
        begin: left by the job for its end; takes the present time as `now`.
        kept_bytes: the least memory of the request.
    """

    def __init__(self, job: Callable[[], None], arguments: int, timer: SliceTimer | None) -> None:
        self.kept_bytes = ARGUMENT_BYTES * arguments
        self.begin: Callable[..., None] | None = None
        self._job = job
        self._slicer = Slicer(timer)

    def advance(self, *, begins_slice: bool) -> bool:
        """Runs the next part of the job; returns whether it has ended. Exceptions pass through."""
        if begins_slice:
            self._slicer.begin_slice()
        if self._slicer.is_paused:
            self._slicer.resume()
        else:
            self._slicer.run(self._job)
        return not self._slicer.is_paused

    def cancel(self) -> None:
        """Ends the job, and frees the request."""
        self._slicer.cancel()
        self.begin = None
