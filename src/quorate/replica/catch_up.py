"""Shortens the time that a follower needs to apply a long backlog.

A script costs a follower almost as much as the leader. Under load, a follower may therefore need
many minutes to make up for a short absence, although it has stored all entries within seconds.

**The follower saves its progress** (`ProgressSaver`). It usually postpones snapshots while it
catches up, because they would be outdated at once. But then each restart would set it back.

**The leader offers a snapshot** (`SnapshotOffers`) if that takes less time than the follower's
backlog. Both times are measured: the leader watches how fast the follower advances, and knows how
long its own last snapshot took. The follower keeps storing and applying entries during the
transfer. Once the snapshot is durable, the follower installs it like any other, and keeps the
entries after it (Raft §7, Figure 13, step 6).
"""

from typing import Final

from quorate.raft.configuration import NodeId
from quorate.raft.core import Raft
from quorate.raft.ready import FollowerState
from quorate.replica.history import ApplyHistory
from quorate.replica.snapshot_taker import SnapshotTaker

_REPLAY_PER_SAVE: Final = 4
"""A follower applies entries for at least this many times as long as it takes snapshots."""
_MIN_ADVANCES: Final = 10
"""A follower's speed is measured over at least this many advances, not over one long command."""


class ProgressSaver:
    """Requests a snapshot whenever this node has been replaying a backlog for `period_us`.

    A large state needs a longer period, or its snapshots would take most of the time.
    """

    def __init__(self, taker: SnapshotTaker, period_us: int) -> None:
        self._taker = taker
        self._period_us = period_us
        self._unsaved_since: int | None = None
        self._restoring_since: int | None = None
        self._restore_us = 0

    @property
    def snapshot_us(self) -> int:
        """How long this node needs for a snapshot; 0 if it has neither taken nor restored one."""
        return max(self._taker.last_duration_us, self._restore_us)

    def update(self, now: int, *, is_restoring: bool, is_replaying: bool) -> None:
        if self._restoring_since is None and is_restoring:
            self._restoring_since = now
        elif self._restoring_since is not None and not is_restoring:
            self._restore_us, self._restoring_since = now - self._restoring_since, None
        taker, since = self._taker, self._unsaved_since
        if not is_replaying or taker.snapshot_under_way is not None:
            self._unsaved_since = None
        elif since is None:
            self._unsaved_since = now
        elif now - since >= max(self._period_us, _REPLAY_PER_SAVE * self.snapshot_us):
            self._unsaved_since = None
            taker.want()


class _Straggler:
    """A follower that is far behind. It gets at most one offer until it has caught up."""

    def __init__(self, applied_index: int, now: int) -> None:
        self.behind_at = now
        self.applied_index = applied_index
        self.snapshot_index = 0
        """The index that the snapshot for it covers; 0 if none was requested."""
        self.is_decided = False
        self.advances = 0
        """How often in a row it has advanced without running out of entries."""
        self.timed_index = applied_index
        """Where the first of these advances ended. The wait before it may have been a restore."""
        self.timed_us = 0
        """How long it took from there to `applied_index`."""
        self._timed_since = now
        self._stored_index = 0  # its `match_index` at the last advance

    def observe(self, follower: FollowerState, now: int) -> None:
        """Times the follower's replay. One that runs out of entries only shows its link's speed."""
        index = follower.applied_index
        if index == self.applied_index:
            return
        self.advances = self.advances + 1 if index < self._stored_index else 0
        if self.advances <= 1:
            self.timed_index, self._timed_since = index, now
        self.timed_us = now - self._timed_since
        self.applied_index, self._stored_index = index, follower.match_index


class SnapshotOffers:
    """Decides which followers this node, as the leader, offers a snapshot.

    Args:
        max_lag_us: the lag at which a follower sheds its clients, so that nobody needs its state.
    """

    def __init__(
        self, raft: Raft, history: ApplyHistory, taker: SnapshotTaker, *, max_lag_us: int
    ) -> None:
        self._raft = raft
        self._history = history
        self._taker = taker
        self._max_lag_us = max_lag_us
        self._stragglers: dict[NodeId, _Straggler] = {}

    def update(
        self, now: int, *, last_applied: int, snapshot_us: int, is_majority_current: bool
    ) -> None:
        """Offers snapshots, but only while the other members could handle a failover.

        Args:
            snapshot_us: how long it takes to take a snapshot, or to restore one.
        """
        least_us = max(snapshot_us, self._max_lag_us // 5)  # a shorter replay is not worth saving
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
            straggler.observe(follower, now)
            if straggler.is_decided:
                if self._replay_us(straggler, follower, straggler.snapshot_index, now) <= least_us:
                    self._raft.offer_snapshot(node, is_offered=False)
            elif is_majority_current and lag_us > self._max_lag_us:
                self._consider(node, straggler, follower, last_applied, least_us=least_us, now=now)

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
        self,
        node: NodeId,
        straggler: _Straggler,
        follower: FollowerState,
        last_applied: int,
        *,
        least_us: int,
        now: int,
    ) -> None:
        if not straggler.snapshot_index:
            if self._raft.brings_up_a_follower and not follower.lacks_log:
                return  # a snapshot would drop the entries that another follower needs
            # The snapshot has to be both taken and restored.
            if self._replay_us(straggler, follower, last_applied, now) > 2 * least_us:
                straggler.snapshot_index = last_applied
                self._taker.want()
        elif self._raft.snapshot.index >= straggler.snapshot_index:
            straggler.snapshot_index, straggler.is_decided = self._raft.snapshot.index, True
            if self._replay_us(straggler, follower, straggler.snapshot_index, now) > least_us:
                self._raft.offer_snapshot(node)

    def _replay_us(
        self, straggler: _Straggler, follower: FollowerState, index: int, now: int
    ) -> int:
        """Returns how much replay a snapshot at this index would save; 0 if that is not known.

        Only entries that the follower has stored count: a snapshot would not help a slow link. They
        count for no more time than this node took for them, because a follower that is slower than
        this node would restore the snapshot more slowly too.
        """
        history, applied = self._history, straggler.applied_index
        timed_steps = history.steps_at(applied) - history.steps_at(straggler.timed_index)
        if straggler.advances < _MIN_ADVANCES or timed_steps <= 0:
            return 0
        index = min(index, follower.match_index)
        share = (history.steps_at(index) - history.steps_at(applied)) / timed_steps
        own_us = history.lag_us(applied, now) - history.lag_us(index, now)
        return min(int(share * straggler.timed_us), own_us)
