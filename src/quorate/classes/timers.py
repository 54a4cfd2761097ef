"""The commands that a replicated object has scheduled for later."""

import heapq

StoredTimer = tuple[int, str, tuple[str, ...], bytes]
"""The stored date at which a timer is due, its command, and the keywords and values of its call."""


class TimerTable:
    """Timers by id, and in the order in which they fire: by date, then by id.

    Args:
        last_id: the last id that was given out. An id is never used again.
        pending: the timers that have neither fired nor been cancelled.
    """

    def __init__(self, last_id: int = 0, pending: dict[int, StoredTimer] | None = None) -> None:
        self.last_id = last_id
        self.pending = pending or {}
        self._order: list[tuple[int, int]] = []  # a heap; may hold cancelled timers, but not first
        self._rebuild_order()

    @property
    def next_due_ms(self) -> int | None:
        return self._order[0][0] if self._order else None

    def add(self, timer: StoredTimer) -> int:
        self.last_id += 1
        self.pending[self.last_id] = timer
        heapq.heappush(self._order, (timer[0], self.last_id))
        return self.last_id

    def remove(self, timer_id: int) -> StoredTimer | None:
        timer = self.pending.pop(timer_id, None)
        if len(self._order) > 2 * len(self.pending):
            self._rebuild_order()
        while self._order and self._order[0][1] not in self.pending:
            heapq.heappop(self._order)
        return timer

    def take_due(self, date_ms: int) -> StoredTimer | None:
        """Removes and returns the first timer, if it is due."""
        if not self._order or self._order[0][0] > date_ms:
            return None
        return self.remove(self._order[0][1])

    def _rebuild_order(self) -> None:
        self._order = [(timer[0], timer_id) for timer_id, timer in self.pending.items()]
        heapq.heapify(self._order)
