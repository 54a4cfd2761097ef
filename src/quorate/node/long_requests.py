"""Requests with very many arguments, which are checked and encoded over several turns.

The job of such a request looks at its arguments and its connection, never at the data. What begins
the request comes after the job, with the time of that turn.
"""

from collections.abc import Callable

from quorate.slices import Slicer
from quorate.wire.resp_limits import ARGUMENT_BYTES


class _EachPausePoint:
    """Ends a slice at each pause point, so that no clock is needed."""

    def begin(self) -> None:
        """Has nothing to note."""

    def is_over(self) -> bool:
        return True


class LongRequest:
    """The job for the first unread request of a connection.

    Attributes:
        begin: left by the job for its end; takes the present time as `now`.
        kept_bytes: the least memory of the request.
    """

    def __init__(self, job: Callable[[], None], words: int) -> None:
        self.kept_bytes = ARGUMENT_BYTES * words
        self.begin: Callable[..., None] | None = None
        self._job = job
        self._slicer = Slicer(_EachPausePoint())

    def advance(self) -> bool:
        """Runs the next part of the job; returns whether it has ended. Exceptions pass through."""
        if self._slicer.is_paused:
            self._slicer.resume()
        else:
            self._slicer.run(self._job)
        return not self._slicer.is_paused

    def cancel(self) -> None:
        """Ends the job, and frees the request."""
        self._slicer.cancel()
        self.begin = None
