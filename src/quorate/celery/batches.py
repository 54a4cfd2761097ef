"""Decides when a consumer takes messages, and how many.

A take costs the cluster one log entry however many messages it moves, so large batches are cheap.
But a prefetched task may wait behind a long one while another worker is idle. A consumer knows
neither how long a task will run, nor who else is waiting, because waiters are local to their node.

So a consumer fills its pool's free slots at once, and *prefetches only what others have left*:

- It prefetches only from a backlog that has outlasted a few takes. By then, each idle worker has
  started to fill its own slots, even one with Celery's own transport.
- If the backlog shrinks between two of its takes, it has a *competitor*. It then prefetches only a
  small part, so that batches get smaller towards the end of the queue, and all workers share it.
- While it has no free slot, it *pauses* after each take. Otherwise many small takes would add up.
  With a long backlog, the pause ends as soon as no prefetched task is left.
- A consumer that has not taken for a while starts anew. Its tasks are slow, so batches save little.

A task with an `eta` occupies no slot until it is due.
"""

import math
import time
import weakref
from typing import Any, NamedTuple

MAX_BATCH = 64
MIN_BACKLOG_TAKES = 3
MIN_BACKLOG_S = 0.02
"""A backlog must last for that many takes, and for this long, before anything is prefetched."""
BACKLOG_PARTS = 16
"""A consumer with a competitor prefetches one of this many parts of a backlog."""
PAUSE_TAKES = 20
"""A pause is this many times as long as the last take, within the following bounds."""
MIN_PAUSE_S = 0.1
MAX_PAUSE_S = 2.0
"""A competitor is forgotten after this long, because it would have taken again if it had room."""


class BatchSize(NamedTuple):
    """A take gets its part of the backlog, but within these bounds."""

    least: int
    most: int
    unshared_backlog: int | None = None
    """A backlog of at least this length shows no sign of a competitor, so the take gets `most`."""


class Batches:
    """Sizes the takes of one channel."""

    def __init__(self) -> None:
        self.worker: Any = None
        """Celery's `Consumer`. Until it is known, the channel counts as one free slot."""
        self.requests = weakref.WeakSet[Any]()
        """The tasks of this channel that Celery still knows. A process may run several workers."""
        self.backlog = 0
        """How many messages the last take has left behind."""
        self._backlog_takes = 0  # the consecutive takes that have left messages behind
        self._backlog_since = self._competitor_seen_at = self._taken_at = -math.inf
        self._pause_s = 0.0

    @property
    def is_prefork(self) -> bool:
        """Whether child processes run the tasks, while the worker runs kombu's event loop."""
        worker = self.worker
        return worker is not None and worker.hub is not None and bool(worker.pool.uses_semaphore)

    @property
    def pause_s(self) -> float:
        """How long the next take must wait, unless a slot becomes free."""
        free_slots = self._free_slots()
        if free_slots > 0 or (free_slots == 0 and self._has_lasted and self._is_long):
            return 0.0
        return max(0.0, self._taken_at + self._pause_s - time.monotonic())

    def next_size(self, room: int | None) -> BatchSize:
        """Sizes a take for the free part of the prefetch limit, which is None without a limit."""
        now = time.monotonic()
        if now > self._taken_at + 2 * self._pause_s:
            self._backlog_takes = 0
        least = max(self._free_slots(), min(self.backlog, 1))  # a busy consumer has paused
        most = min(least if room is None else room, MAX_BATCH)
        if not self._has_lasted or self._is_prefetch_disabled:
            most = min(least, most)
        is_alone = now >= self._competitor_seen_at + MAX_PAUSE_S
        return BatchSize(min(least, most), most, self.backlog if is_alone else None)

    def note_take(self, *, taken: int, left: int, took_s: float) -> None:
        now = self._taken_at = time.monotonic()
        if taken + left < self.backlog:
            self._competitor_seen_at = now
        if not self.backlog:
            self._backlog_since = now
        self.backlog, self._backlog_takes = left, self._backlog_takes + 1 if left else 0
        self._pause_s = max(MIN_PAUSE_S, min(MAX_PAUSE_S, PAUSE_TAKES * took_s))

    @property
    def _has_lasted(self) -> bool:
        is_old = time.monotonic() >= self._backlog_since + MIN_BACKLOG_S
        return is_old and self._backlog_takes >= MIN_BACKLOG_TAKES

    @property
    def _is_long(self) -> bool:
        return self.backlog >= 2 * BACKLOG_PARTS

    @property
    def _is_prefetch_disabled(self) -> bool:
        return self.worker is not None and bool(self.worker.app.conf.worker_disable_prefetch)

    def _free_slots(self) -> int:
        """The result is negative while prefetched tasks wait."""
        if self.worker is None:
            return 1
        from celery.worker import state as worker_state  # noqa: PLC0415 - not for a sender

        pool = self.worker.pool
        # In Celery 5.6, the `num_processes` of the gevent pool counts only the busy greenlets.
        size = pool.limit if pool.is_green else pool.num_processes
        # An autoscaler adds processes only for tasks that the worker has taken.
        slots: int = self.worker.controller.max_concurrency or size
        return slots - min(len(worker_state.reserved_requests), len(self.requests))
