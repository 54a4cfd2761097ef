"""Flow control: keeps a leader from running far ahead of what a majority has applied.

Raft commits an entry once a majority has *stored* it. Slow followers can store entries much faster
than they apply them, and the next leader must apply its whole backlog before it can answer. So the
majority's apply lag is added to every failover. A slow minority does not matter.

When that lag exceeds `TARGET_LAG_US`, the leader sets a *limit* on its own work, and proposes
nothing while it is over the limit. The work that the majority applies raises the limit: by half as
much if the lag is high, and by up to twice as much if the lag is low. The lag therefore settles
near the target, and writes continue however large the backlog is. A write's work is known only
after it was applied, so the writes in flight may overshoot the limit. A longer pause pays for that.
Senders keep that overshoot small (`protocol.overload`).

Availability comes first. After `MAX_PAUSE_US`, the waiting writes are admitted in any case. And a
majority that stands still is executing one long command, or restoring a snapshot. So a limit is set
only when the majority advances, and is lifted after `STANDSTILL_US` without an advance.

Nothing here affects safety, and followers need not know about it.
"""

from typing import Final

from quorate.raft.ready import FollowerState
from quorate.raft.server_state import ServerState
from quorate.replica.history import ApplyHistory

TARGET_LAG_US: Final = 400_000
MAX_PAUSE_US: Final = 800_000
"""The longest time without proposals. Forwarded writes and lease renewals must not time out."""
STANDSTILL_US: Final = 5_000_000
_CALM_US: Final = 2_000_000
"""The limit is lifted once the lag is low, and no pause was needed for this long."""


class FlowControl:
    """Decides when one node, as the leader, pauses its proposals. The attributes are read-only."""

    def __init__(self, raft: ServerState, history: ApplyHistory) -> None:
        self.is_limiting = False
        """Whether the majority lags, so that writes are admitted no faster than it applies them."""
        self.is_majority_current = False
        """Whether this node leads, and a majority keeps up with it."""
        self._raft = raft
        self._history = history
        self._limit_steps = 0
        self._majority_index = 0
        self._opened_index = 0  # the log's end after a pause; the next pause needs a new entry
        self._advanced_at = 0
        self._paused_at = 0  # the last update that found the leader over its limit
        self._open_at = 0  # the last update that left the leader within its limit

    @property
    def is_paused(self) -> bool:
        """Whether the leader must propose no clients' operations now."""
        if not self.is_limiting or self._history.steps <= self._limit_steps:
            return False
        return self._raft.is_leader and self._raft.last_index != self._opened_index

    def lag_us(self, follower: FollowerState, now: int) -> int:
        """Returns how long ago this leader applied the first entry that a follower has not."""
        return self._history.lag_us(_reached(follower), now)

    def update(self, now: int) -> None:
        """Sets, raises or lifts the limit. Call it after each mark of the history."""
        follower, previous = self._last_of_majority(), self._majority_index
        if follower is None:
            self.is_limiting = self.is_majority_current = False
            self._majority_index = 0
            return
        index = self._majority_index = _reached(follower)
        lag_us = self.lag_us(follower, now) - self._report_delay_us(follower)
        self.is_majority_current = lag_us <= TARGET_LAG_US
        if not self.is_limiting:
            if self.is_majority_current or not 0 < previous < index:
                return
            self.is_limiting, self._limit_steps = True, self._history.steps
            self._paused_at = self._open_at = now
        if self.is_paused:
            self._paused_at = now
        self._raise_limit(previous=previous, index=index, lag_us=lag_us)
        if now >= self._open_at + MAX_PAUSE_US:
            self._limit_steps = max(self._limit_steps, self._history.steps)
        if not self.is_paused:
            self._open_at = now
            if self._paused_at == now:
                self._opened_index = self._raft.last_index
        if index > previous:
            self._advanced_at = now
        is_calm = self.is_majority_current and now >= self._paused_at + _CALM_US
        if is_calm or now >= self._advanced_at + STANDSTILL_US:
            self.is_limiting = False

    def _raise_limit(self, *, previous: int, index: int, lag_us: int) -> None:
        reached_steps = self._history.steps_at(index)
        gained_steps = max(0, reached_steps - self._history.steps_at(previous))
        lag_us = min(max(0, lag_us), 3 * TARGET_LAG_US)
        raised = self._limit_steps + gained_steps * 2 * TARGET_LAG_US // (TARGET_LAG_US + lag_us)
        self._limit_steps = max(raised, reached_steps)  # the majority is never left without work

    def _last_of_majority(self) -> FollowerState | None:
        """Returns the slowest follower in the fastest majority; None if there is none."""
        if not self._raft.is_leader:
            return None
        configuration = self._raft.configuration
        needed = configuration.majority - configuration.is_voter(self._raft.me)
        voters = [
            follower
            for node, follower in self._raft.followers.items()
            if follower.is_in_touch and configuration.is_voter(node)
        ]
        return sorted(voters, key=_reached)[-needed] if 0 < needed <= len(voters) else None

    def _report_delay_us(self, follower: FollowerState) -> int:
        """Returns the lag that even an idle follower would seem to have.

        A follower learns of a commit from one request, and reports it as applied in its answer to
        the next. Fewer writes would not shorten that delay on a long link or with a slow disk.
        """
        return self._raft.heartbeat_interval_us + follower.answer_us + follower.silent_us


def _reached(follower: FollowerState) -> int:
    """Returns a follower's applied index. Early releases report none, and count as prompt."""
    return follower.applied_index or follower.match_index
