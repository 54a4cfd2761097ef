"""Converts timeouts to deadlines, and keeps the deadlines of calls in progress in a heap."""

import heapq
import math
from typing import Any, Final

NEVER: Final = 2**61
"""A time in microseconds that is later than any deadline."""

type Seconds = Any
"""An application's timeout: any number, or None. Compiled, `float` would reject a `Decimal`."""


def deadline_after(timeout: Seconds, now: int) -> int | None:
    """Returns the deadline of a call that begins now, in microseconds; None for no deadline.

    Args:
        timeout: the timeout in seconds; None or infinity for no deadline.
        now: the time in microseconds.

    Raises:
        ValueError: the timeout is negative or not a number.
    """
    if timeout is None:
        return None
    if not timeout >= 0:
        raise ValueError(f"timeout must be a number of seconds, 0 or more, or None; got {timeout}")
    microseconds = timeout * 1_000_000
    return None if microseconds == math.inf else now + round(microseconds)


def seconds_until(deadline: int | None, now: int) -> float | None:
    """Returns how many seconds are left until a deadline, at least 0; None if there is none."""
    return None if deadline is None else max(0, deadline - now) / 1_000_000


class DeadlineHeap:
    """The deadlines of the calls in progress.

    A call that ends early leaves a stale entry in the heap. The heap is rebuilt when most entries
    are stale, so its size stays proportional to the number of calls in progress.
    """

    def __init__(self) -> None:
        self._deadline_of: dict[int, int] = {}
        self._heap: list[tuple[int, int]] = []

    def add(self, ticket: int, deadline: int) -> None:
        self._deadline_of[ticket] = deadline
        heapq.heappush(self._heap, (deadline, ticket))

    def discard(self, ticket: int) -> None:
        """Removes the deadline of a call, if it has one."""
        if self._deadline_of.pop(ticket, None) is None:
            return
        if len(self._heap) > 2 * len(self._deadline_of) + 64:
            self._heap = [(deadline, ticket) for ticket, deadline in self._deadline_of.items()]
            heapq.heapify(self._heap)

    def next(self) -> int | None:
        """Returns the earliest deadline."""
        heap = self._heap
        while heap and heap[0][1] not in self._deadline_of:
            heapq.heappop(heap)
        return heap[0][0] if heap else None

    def take_due(self, now: int) -> list[int]:
        """Removes and returns the calls whose deadline has come, the earliest first."""
        due = []
        while self._heap and self._heap[0][0] <= now:
            _, ticket = heapq.heappop(self._heap)
            if self._deadline_of.pop(ticket, None) is not None:
                due.append(ticket)
        return due
