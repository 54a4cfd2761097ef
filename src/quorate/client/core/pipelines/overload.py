"""Decides which queued writes a link rejects, because they could not be answered in time.

If writes arrive faster than the cluster executes them, the oldest one is always close to its
deadline. Sending it wastes the cluster's time, and its caller learns only that the outcome is
unknown. A write that is rejected instead is certainly not executed, and leaves room for a newer
one.

The estimate is a median, and counts only batches that were answered while others were queued. So a
failover or a long command, which delays only the few batches in flight, causes no rejection.
"""

from collections import deque
from collections.abc import Reversible
from itertools import islice
from typing import Final

from quorate.client.core.pipelines.requests import LinkRequest

SAMPLES: Final = 9
"""More than twice the number of batches that a link has in flight."""
SAFETY_FACTOR: Final = 2
"""A write needs this many times the usual duration, because half of all batches take longer."""


class BatchDurations:
    """The durations of a link's latest batches, since its queue was last empty."""

    def __init__(self) -> None:
        self._durations_us: deque[int] = deque(maxlen=SAMPLES)
        self._count = 0
        self._batch_writes = 0

    def add(self, duration_us: int, *, writes: int, has_queue: bool) -> None:
        if has_queue:
            self._durations_us.append(duration_us)
            self._batch_writes = writes
        self._count = self._count + 1 if has_queue else 0

    def forget(self) -> None:
        """Starts again after a failure, because the next node may be faster."""
        self._count = 0

    def may_reject(self, queue: Reversible[LinkRequest], now: int) -> bool:
        """Whether newer writes could fill a batch. Otherwise nobody gains from a rejection."""
        if self._count < SAMPLES:
            return False
        newer = next(islice(reversed(queue), self._batch_writes, None), None)
        return newer is not None and not self.is_too_late(newer, now)

    def is_too_late(self, request: LinkRequest, now: int) -> bool:
        """Whether to reject a write. It must have used up half of its time in the queue."""
        if request.deadline is None:
            return False
        if request.is_put_back or request.ticket is None:  # it has to be executed in any case
            return False
        left_us = request.deadline - now
        if left_us > now - request.progress_at:
            return False
        return left_us < SAFETY_FACTOR * sorted(self._durations_us)[SAMPLES // 2]
