"""Flow control: keeps a leader from running far ahead of what a majority has applied.

Raft commits an entry once a majority has *stored* it. Slow followers can store entries much faster
than they apply them, and the next leader must apply its whole backlog before it can answer. So the
majority's backlog is added to every failover. A slow minority does not matter.

When the majority lags by more than `TARGET_LAG_US`, the leader starts *limiting* its writes:

1. The majority may have as much work outstanding as it applies in `TARGET_LAG_US`. Any further work
   puts the leader *in debt*. A write's work is known only after it was applied, so the debt can be
   as large as the writes in flight. Senders keep those few (`protocol.overload`).
2. The debt ends when the majority is back within that bound. Half of the work that the majority
   applies also repays it, so writes continue however large the backlog is.
3. Writes that are expected to be slow wait until the debt has ended. This module only reports the
   debt, to all nodes. Each node holds back its own slow writes (`node.admission.slow_gate`).
4. All other writes continue during a debt, with a *share* of half the majority's speed. A lease
   renewal therefore does not wait for a script. Their work adds to the debt, and they are *paused*
   while they exceed their share.

Availability comes first. A majority that stands still for longer than its next entry can explain is
doing something else, such as restoring a snapshot. The leader does not wait for that.

Nothing here affects safety.
"""

from collections import deque
from typing import Final

from quorate.raft.ready import FollowerState
from quorate.raft.server_state import ServerState
from quorate.replica.history import ApplyHistory

TARGET_LAG_US: Final = 400_000
MAX_PAUSE_US: Final = 800_000
"""The longest pause for exceeding the share. A write that was wrongly expected to be quick must
not make other writes time out."""
STANDSTILL_US: Final = 5_000_000
_STANDSTILL_US_PER_STEP: Final = 4
"""A follower may need this long for each step of an entry, which is 40 times the usual time."""
_SAVED_US: Final = 200_000
"""An unused share is saved for this long."""
_MEASURED_US: Final = 1_000_000
_CALM_US: Final = 2_000_000
"""Limiting ends once the majority has kept up for this long."""
_SECOND_US: Final = 1_000_000


class _Speed:
    """Measures how many steps a second the majority applies while it has a backlog."""

    def __init__(self) -> None:
        self.per_second = 0
        """0 until it is measured."""
        self._advances: deque[tuple[int, int]] = deque()  # steps and duration, the newest last
        self._steps = 0
        self._duration_us = 0

    def add(self, *, steps: int, duration_us: int) -> None:
        advances = self._advances
        advances.append((steps, duration_us))
        self._steps += steps
        self._duration_us += duration_us
        while self._duration_us - advances[0][1] >= _MEASURED_US:
            self._steps -= advances[0][0]
            self._duration_us -= advances.popleft()[1]
        self.per_second = max(1, self._steps * _SECOND_US // max(1, self._duration_us))

    def steps_in(self, duration_us: int) -> int:
        return self.per_second * duration_us // _SECOND_US


class FlowControl:
    """Decides when one node, as the leader, holds writes back. The attributes are read-only."""

    def __init__(self, raft: ServerState, history: ApplyHistory) -> None:
        self.is_limiting = False
        """Whether the majority lags, so that writes are admitted no faster than it applies them."""
        self.is_paused = False
        """Whether the leader must propose no clients' operations at all."""
        self.is_majority_current = False
        """Whether this node leads, and a majority keeps up with it."""
        self._raft = raft
        self._history = history
        self._speed = _Speed()
        self._debt_steps = 0  # negative if more was repaid
        self._share_us = 0  # what is left of the share, in the majority's time
        self._debt_index = 0  # the log's end when the debt began; later entries use the share
        self._advanced_at = 0
        self._hindered_at = 0  # when the leader was last in debt to a lagging majority
        # As of the last update:
        self._updated_at = 0
        self._majority_index = 0
        self._was_lagging = False
        self._own_index = 0
        self._own_steps = 0

    @property
    def is_in_debt(self) -> bool:
        return self._debt_steps > 0

    def lag_us(self, follower: FollowerState, now: int) -> int:
        """Returns how long ago this node applied the first entry that a follower has not begun."""
        return self._history.lag_us(follower.applied_index or follower.match_index, now)

    def update(self, now: int, *, last_applied: int) -> None:
        """Call this after each mark of the history, and in every turn while `is_limiting`."""
        follower = self._last_of_majority()
        if follower is None:
            self._stop_limiting()
            self.is_majority_current, self._majority_index = False, 0
            return
        index, previous = _finished(follower), self._majority_index
        delay_us = self._report_delay_us(follower)
        lag_us = self._history.lag_us(index, now) - delay_us
        self.is_majority_current = lag_us <= TARGET_LAG_US
        if self.is_limiting:
            gained_steps = self._measure_advance(now, previous=previous, index=index)
            self._update_share(now, last_applied)
            self._update_debt(index, gained_steps=gained_steps, delay_us=delay_us)
        elif not self.is_majority_current:
            self.is_limiting, self._speed, self._debt_steps = True, _Speed(), 1
            self._debt_index, self._share_us = self._raft.last_index, _SAVED_US
        if not self.is_majority_current or (self.is_in_debt and lag_us > 0):
            self._hindered_at = now
        if index > previous or not (self.is_limiting or lag_us > 0):
            self._advanced_at = now
        self.is_paused = self.is_in_debt and self._share_us < 0 < lag_us
        if self.is_limiting and (self._is_calm(now, index) or self._stands_still(now, index)):
            self._stop_limiting()
        self._updated_at, self._majority_index, self._was_lagging = now, index, lag_us > 0
        self._own_index, self._own_steps = last_applied, self._history.steps

    def _stop_limiting(self) -> None:
        self.is_limiting, self.is_paused, self._debt_steps = False, False, 0

    def _measure_advance(self, now: int, *, previous: int, index: int) -> int:
        """Returns the work that the majority has applied since the last update."""
        if index <= previous:
            return 0
        steps = self._history.steps_at(index) - self._history.steps_at(previous)
        if self._was_lagging:  # otherwise it may have been idle
            self._speed.add(steps=steps, duration_us=now - self._advanced_at)
        return steps

    def _update_share(self, now: int, last_applied: int) -> None:
        """Lets the share grow with time, and charges it for the entries admitted in this debt."""
        share_us = min(_SAVED_US, self._share_us + (now - self._updated_at) // 2)
        is_charged = self.is_in_debt and last_applied > self._own_index >= self._debt_index
        if is_charged and self._speed.per_second:
            steps = self._history.steps - self._own_steps
            share_us -= steps * _SECOND_US // self._speed.per_second
        self._share_us = max(share_us, -MAX_PAUSE_US // 2)

    def _update_debt(self, index: int, *, gained_steps: int, delay_us: int) -> None:
        history, was_in_debt = self._history, self.is_in_debt
        outstanding = history.steps - history.steps_at(index)
        excess = outstanding - self._speed.steps_in(TARGET_LAG_US + delay_us)
        unpaid = self._debt_steps + history.steps - self._own_steps - gained_steps // 2
        self._debt_steps = min(unpaid, excess) if excess > 0 else 0
        if self.is_in_debt and not was_in_debt:
            self._debt_index = self._raft.last_index

    def _is_calm(self, now: int, index: int) -> bool:
        """Judges only when the majority advances or is idle: it cannot lag behind an open entry."""
        is_informed = self._advanced_at == now or index >= self._raft.last_index
        return is_informed and now >= self._hindered_at + _CALM_US

    def _stands_still(self, now: int, index: int) -> bool:
        history = self._history
        next_steps = history.steps_at(index + 1) - history.steps_at(index)
        waited_us = min(now - self._advanced_at, history.lag_us(index, now))
        return waited_us >= STANDSTILL_US + next_steps * _STANDSTILL_US_PER_STEP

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
        return sorted(voters, key=_finished)[-needed] if 0 < needed <= len(voters) else None

    def _report_delay_us(self, follower: FollowerState) -> int:
        """Returns the lag that even an idle follower would seem to have.

        A follower learns of a commit from one request, and reports it as applied in its answer to
        the next. Fewer writes would not shorten that delay on a long link or with a slow disk.
        """
        return self._raft.heartbeat_interval_us + follower.answer_us + follower.silent_us


def _finished(follower: FollowerState) -> int:
    """Returns the last entry that a follower has applied, or stored if it has reported none."""
    if not follower.applied_index:
        return follower.match_index
    return follower.applied_index - follower.is_applying
