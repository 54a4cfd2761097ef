"""Shortens the time that a follower needs to apply a long backlog.

A script costs a follower almost as much as the leader. Under load, a follower may therefore need
many minutes to make up for a short absence, although it has stored all entries within seconds.

**The follower saves its progress** (`ProgressSaver`). It usually postpones snapshots while it
catches up, because they would be outdated at once. But then each restart would set it back.

**The leader offers a snapshot** (`SnapshotOffers`) if that is less work than the follower's
backlog. Only the leader knows that work, because it has applied those entries. The follower keeps
storing and applying entries during the transfer. Once the snapshot is durable, the follower
installs it like any other, and keeps the entries after it (Raft §7, Figure 13, step 6). An earlier
release declines the snapshot, and continues with its log.
"""

from typing import Final

from quorate.raft.configuration import NodeId
from quorate.raft.core import Raft
from quorate.raft.ready import FollowerState
from quorate.replica.history import ApplyHistory
from quorate.replica.snapshot_taker import SnapshotTaker

_REPLAY_PER_SAVE: Final = 4
"""A follower applies entries for at least this many times as long as it takes snapshots."""
_STEPS_PER_SNAPSHOT_BYTE: Final = 2
"""The work of taking and restoring a snapshot of short keys, in steps of a script."""
_MIN_ADVANCES: Final = 10
"""A follower must be seen advancing this often. Otherwise it may be inside one long command."""


class ProgressSaver:
    """Requests a snapshot whenever this node has been replaying a backlog for `period_us`.

    A large state needs a longer period, or its snapshots would take most of the time. A restarted
    node has not timed a snapshot yet, so the time that it took to restore one counts too.
    """

    def __init__(self, taker: SnapshotTaker, period_us: int) -> None:
        self._taker = taker
        self._period_us = period_us
        self._unsaved_since: int | None = None
        self._restoring_since: int | None = None
        self._restore_us = 0

    def update(self, now: int, *, is_restoring: bool, is_replaying: bool) -> None:
        if self._restoring_since is None and is_restoring:
            self._restoring_since = now
        elif self._restoring_since is not None and not is_restoring:
            self._restore_us, self._restoring_since = now - self._restoring_since, None
        taker, since = self._taker, self._unsaved_since
        snapshot_us = max(taker.last_duration_us, self._restore_us)
        if not is_replaying or taker.snapshot_under_way is not None:
            self._unsaved_since = None
        elif since is None:
            self._unsaved_since = now
        elif now - since >= max(self._period_us, _REPLAY_PER_SAVE * snapshot_us):
            self._unsaved_since = None
            taker.want()


class _Straggler:
    """A follower that is far behind. It gets at most one offer until it has caught up."""

    def __init__(self, applied_index: int, now: int) -> None:
        self.behind_at = now
        self.applied_index = applied_index
        self.advances = 0
        self.snapshot_index = 0
        """The index that the snapshot for it covers; 0 if none was requested."""
        self.is_decided = False


class SnapshotOffers:
    """Decides which followers this node, as the leader, offers a snapshot.

    Args:
        max_lag_us: the lag at which a follower sheds its clients, so that nobody needs its state.
        least_steps: a backlog of less work is always replayed.
    """

    def __init__(
        self,
        raft: Raft,
        history: ApplyHistory,
        taker: SnapshotTaker,
        *,
        max_lag_us: int,
        least_steps: int,
    ) -> None:
        self._raft = raft
        self._history = history
        self._taker = taker
        self._max_lag_us = max_lag_us
        self._least_steps = least_steps
        self._stragglers: dict[NodeId, _Straggler] = {}

    def update(self, now: int, *, last_applied: int, is_majority_current: bool) -> None:
        """Offers snapshots, but only while the other members could handle a failover."""
        known, self._stragglers = self._stragglers, {}
        for node, follower in self._raft.followers.items():
            lag_us = self._history.lag_us(follower.applied_index, now)
            straggler = known.get(node)
            if straggler is None and follower.applied_index and lag_us > self._max_lag_us:
                straggler = _Straggler(follower.applied_index, now)
            if straggler is None or self._is_over(straggler, follower, now):
                continue
            self._stragglers[node] = straggler
            if lag_us > self._max_lag_us // 5:
                straggler.behind_at = now
            straggler.advances += follower.applied_index > straggler.applied_index
            straggler.applied_index = follower.applied_index
            if straggler.is_decided:
                if not self._saves_work(follower, straggler.snapshot_index, is_taken=True):
                    self._raft.offer_snapshot(node, is_offered=False)
            elif is_majority_current and lag_us > self._max_lag_us:
                self._consider(node, straggler, follower, last_applied)

    def _is_over(self, straggler: _Straggler, follower: FollowerState, now: int) -> bool:
        """Whether a follower has left, has restarted, or has kept up for a while.

        A follower that is too slow for the load is close to the leader right after a snapshot.
        Counting that would send it one snapshot after another.
        """
        if (
            follower.silent_us > self._max_lag_us
            or follower.applied_index < straggler.applied_index
        ):
            return True
        return now >= straggler.behind_at + self._max_lag_us

    def _consider(
        self, node: NodeId, straggler: _Straggler, follower: FollowerState, last_applied: int
    ) -> None:
        if not straggler.snapshot_index:
            if self._raft.brings_up_a_follower and not follower.is_far_behind:
                return  # a snapshot would drop the entries that another follower needs
            if straggler.advances >= _MIN_ADVANCES and self._saves_work(follower, last_applied):
                straggler.snapshot_index = last_applied
                self._taker.want()
        elif self._raft.snapshot.index >= straggler.snapshot_index:
            straggler.is_decided = True
            if self._saves_work(follower, self._raft.snapshot.index, is_taken=True):
                self._raft.offer_snapshot(node)

    def _saves_work(self, follower: FollowerState, index: int, *, is_taken: bool = False) -> bool:
        """Whether a snapshot at this index is less work than the entries that it replaces.

        Only entries that the follower has stored count: a snapshot would not help a slow link.
        """
        steps_at = self._history.steps_at
        backlog = steps_at(min(index, follower.match_index)) - steps_at(follower.applied_index)
        cost = max(self._least_steps, _STEPS_PER_SNAPSHOT_BYTE * self._raft.snapshot_size)
        return backlog > (cost // 2 if is_taken else cost)
