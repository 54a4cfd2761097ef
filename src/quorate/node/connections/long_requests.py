"""Requests with very many arguments, which are checked and encoded over several turns.

The job reads only the request's arguments and its connection, never the data. The request begins
after the job has ended, with the time of that later turn.
"""

from collections.abc import Callable

from quorate.slices import Slicer, SliceTimer
from quorate.wire.resp_limits import ARGUMENT_BYTES


class RequestJob:
    """The job for the first unread request of a connection.

    Attributes:
        begin: set by the job, and called with `now` after it, to begin the request.
        kept_bytes: a lower bound for the memory of the request.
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
