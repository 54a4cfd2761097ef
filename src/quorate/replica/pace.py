"""Distinguishes a node that is waiting for a long command from a node that is far behind.

Neither applies entries for a while, but their clients need opposite treatment. A long entry delays
every node, so clients should stay. If only this node is behind, it should send its clients away.

A *stall* starts when a task (`tasks`) pauses. After a long task, the stall lasts until the entries
that queued up meanwhile are applied too. Nodes execute an entry at different speeds, and write
results come from the leader, so the leader reports its own stall to the followers.

The leader also reports the index that a majority has applied. A node's *lag* is the age of the
oldest such report that the node has not caught up with. This measure needs no shared clock, and
works for every cause: network, disk, CPU or snapshot. While a majority is executing a long entry,
the reported index stands still. Afterwards, a slower node gets a grace period proportional to that
time.

Until a new leader's first report, a node uses its own stall and the commit index instead.

The reports themselves may queue up on a slow network link. Their timestamps then fall behind this
node's clock. Clock drift looks the same, so the node uses a linearizable read to settle whether it
is really behind.
"""

from collections import deque
from typing import Final

from quorate.raft.core import Raft
from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.replica.tasks import Tasks

MIN_STALL_US: Final = 50_000
"""Shorter tasks are not stalls. An entry full of quick commands may take half this time."""
LONG_STALL_US: Final = 500_000
"""Clients may time out during a stall that lasts at least this long."""
AFTERMATH_US: Final = 3_000_000
"""The time allowed after a long stall for the queued requests, or for an election during it."""
GRACE_FACTOR: Final = 3
"""The extra time a node may take for an entry, as a multiple of the majority's time."""
_RECOVERY_DIVISOR: Final = 5
"""A node that is far behind serves again once its lag falls to the limit divided by this."""
_RECENTLY_US: Final = 500_000
_CHECK_PERIOD_US: Final = 100_000
_MAX_GAP_US: Final = 2_000_000
"""The most that a gap between two checks adds to the lag. Other nodes may have been paused too."""
_MAX_GOALS: Final = 16_384


class Pace:
    """The stalls and the lag of one replica. The attributes are read-only."""

    def __init__(self, raft: Raft, tasks: Tasks, taker: SnapshotTaker, max_lag_us: int) -> None:
        self.check_at = 0
        """Unless a task is paused, `update` has nothing to do before this time."""
        self.are_writes_stalled = False
        """Whether a new write would wait behind a long command."""
        self.long_stall_at = -AFTERMATH_US
        """When this node or its leader was last in a long stall."""
        self.lag_us = 0
        """How long ago a majority was where this node is now."""
        self.is_far_behind = False
        """Whether the lag has exceeded `max_lag_us`, and has not become small since."""
        self.are_reports_late = False
        """Whether the lag may be much greater than `lag_us`."""
        self._raft = raft
        self._tasks = tasks
        self._taker = taker
        self._max_lag_us = max_lag_us
        self._stalled_since: int | None = None
        self._stall_end: int | None = None  # the commit index when the long task ended
        self._led_at = -AFTERMATH_US
        self._checked_at = 0
        self._run_us = 0  # a clock that skips pauses of the process
        self._goals: deque[tuple[int, int]] = deque()  # a majority's index, and `_run_us` then
        self._least_offset_us: int | None = None  # between our clock and the reports' times
        self._grace_us = 0
        self._grace_until = 0

    def had_long_stall(self, now: int) -> bool:
        """Whether a long stall is in progress or has just ended, here or on the leader."""
        return now < self.long_stall_at + AFTERMATH_US

    def is_working(self, now: int) -> bool:
        """Whether long commands delay this node, and another node would serve no sooner."""
        if self.is_far_behind:
            return False
        if self.had_long_stall(now):
            return now < self._led_at + AFTERMATH_US
        paused_at = self._tasks.paused_at
        has_paused = paused_at is not None and now <= paused_at + _RECENTLY_US
        return has_paused and self._raft.leader is not None

    def update(self, now: int, *, last_applied: int, is_entry_open: bool) -> None:
        """Measures stall and lag. On a leader, it renews the report for the followers."""
        raft = self._raft
        own_us = self._measure_stall(now, last_applied)
        raft.report_pace(stalled_ms=own_us // 1000)
        reported_ms = raft.leader_stalled_ms
        leader_us = own_us if reported_ms is None else 1000 * reported_ms
        self.are_writes_stalled = leader_us > 0
        if max(own_us, leader_us) >= LONG_STALL_US:
            self.long_stall_at = now
        if raft.leader is not None:
            self._led_at = now
        if now >= self._checked_at + _CHECK_PERIOD_US:
            if is_entry_open and (reported_ms is None or raft.majority_applied <= last_applied + 1):
                self._grant_grace(now)
            self._measure_lag(now, last_applied + is_entry_open)
            self._measure_delay(now)
        is_stalled = self.are_writes_stalled or self._stalled_since is not None
        self.check_at = now if is_stalled else self._checked_at + _CHECK_PERIOD_US

    def note_confirmed_read(self) -> None:
        """Treats the present delay of the reports as normal from now on."""
        self.are_reports_late, self._least_offset_us = False, None

    def _measure_delay(self, now: int) -> None:
        reported_ms, least_us = self._raft.reported_at_ms, self._least_offset_us
        if reported_ms:
            offset_us = now - 1000 * reported_ms
            self._least_offset_us = least_us = (
                offset_us if least_us is None else min(least_us, offset_us)
            )
            self.are_reports_late = offset_us - least_us > self._max_lag_us // 2

    def _measure_stall(self, now: int, last_applied: int) -> int:
        """Returns how long this node has been stalled; 0 if it is not.

        The stall's end is fixed when the first long task finishes. Waiting writes therefore get a
        chance even if long entries keep arriving.
        """
        tasks, since, end = self._tasks, self._stalled_since, self._stall_end
        if since is not None and end is None and not (tasks.is_running and tasks.began_at == since):
            end = self._raft.commit_index if now - since >= LONG_STALL_US else 0
        if end is not None and last_applied >= end and now >= self._taker.priority_until:
            since = end = None
        if since is None and tasks.is_running and now - tasks.began_at >= MIN_STALL_US:
            since = tasks.began_at
        self._stalled_since, self._stall_end = since, end
        return 0 if since is None else now - since

    def _grant_grace(self, now: int) -> None:
        """Grants a grace period for the open entry, which no majority is known to have finished."""
        grace_us = GRACE_FACTOR * (now - self._tasks.began_at)
        until = now + grace_us + self._max_lag_us
        if grace_us >= self._grace_us or now >= self._grace_until:
            self._grace_us, self._grace_until = grace_us, until

    def _measure_lag(self, now: int, reached: int) -> None:
        self._run_us += min(now - self._checked_at, _MAX_GAP_US)
        self._checked_at = now
        goals, goal = self._goals, self._raft.majority_applied
        while goals and goals[0][0] <= reached:
            goals.popleft()
        if goal > (goals[-1][0] if goals else reached) and len(goals) < _MAX_GOALS:
            goals.append((goal, self._run_us))
        self.lag_us = self._run_us - goals[0][1] if goals else 0
        limit_us = self._max_lag_us
        has_entries = reached < self._raft.commit_index  # no grace period for a slow link
        if self.is_far_behind:
            limit_us //= _RECOVERY_DIVISOR
        elif now < self._grace_until and (self._stalled_since is not None or has_entries):
            limit_us += self._grace_us
        self.is_far_behind = self.lag_us > limit_us
