"""Decides when the leader begins a round of comparison.

The period counts in cluster time from the last round that any running node has taken part in, so it
continues across leader changes. If no node remembers one after a restart, the next comes soon.
"""

from collections.abc import Sequence

from quorate.kv.errors import RefusedError
from quorate.kv.query import Query
from quorate.node.cluster.orders import not_leader_error
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.replica.comparison.rounds import Round, RoundState
from quorate.replica.replica import Replica

MAX_ROUND_MS = 600_000
"""A node that has not finished its part of a round within this time no longer delays the next."""
_SHARE_AFTER_RESTART = 60
"""After a restart, a round is due after the period divided by this: a minute by default."""


class Schedule:
    """Begins rounds while this node leads.

    Its methods take the latest rounds of this node and of the members that it hears.
    """

    def __init__(self, replica: Replica[Query, Reply], now: int) -> None:
        self._replica = replica
        self._raft = replica.raft
        self._restarted_at = now if replica.raft.last_index else None
        self._last_time_ms: int | None = None
        self._proposed = (0, 0)  # term and index

    @property
    def proposed_index(self) -> int:
        """The last round that this node has begun in its current leadership; else 0."""
        term, index = self._proposed
        return index if self._raft.is_leader and term == self._raft.current_term else 0

    def advance(self, rounds: Sequence[Round], now: int, *, period_s: int) -> None:
        """Begins a round if the period is over, or repeats one that a node has left out."""
        for each in rounds:
            if each.state is not RoundState.MISSED:
                self._last_time_ms = max(self._last_time_ms or 0, each.time_ms)
        if not self._raft.is_leader or self._is_busy(rounds, now):
            return
        states = self._states_in_latest(rounds, now)
        if RoundState.SNAPSHOTTING in states:
            return
        if RoundState.LEFT_OUT in states:
            self._propose(now, is_repeat=True)
        elif period_s and self._is_due(now, period_s * 1000):
            self._propose(now, is_repeat=False)

    def begin(self, rounds: Sequence[Round], now: int, *, leader_address: str | None) -> int:
        """Begins a round for an operator, and returns its index.

        Raises:
            RefusedError: a round is impossible, or has to wait.
        """
        raft = self._raft
        if not raft.is_leader:
            raise not_leader_error(leader_address)
        if len(raft.configuration.members) == 1:
            raise RefusedError("the cluster has one member, so there is nothing to compare")
        if self._is_busy(rounds, now):
            raise RefusedError("a comparison or a change of leader is under way", code="TRYAGAIN")
        if self._replica.state.level < Since.COMPARISON:
            raise RefusedError(
                f"comparing contents needs level {Since.COMPARISON}, and this cluster has an "
                "earlier one: see `quorate upgrade`"
            )
        self._propose(now, is_repeat=False)
        return self.proposed_index

    def _is_busy(self, rounds: Sequence[Round], now: int) -> bool:
        state = self._replica.state
        return (
            state.last_applied_term < self._raft.current_term  # its log may hold a round
            or state.last_applied < self.proposed_index
            or self._raft.is_transferring
            or RoundState.COMPUTING in self._states_in_latest(rounds, now)
        )

    def _states_in_latest(self, rounds: Sequence[Round], now: int) -> set[RoundState]:
        latest = max((each.index for each in rounds), default=0)
        oldest_ms = self._raft.time_ms(now) - MAX_ROUND_MS
        return {
            each.state
            for each in rounds
            if each.index == latest
            and (each.time_ms > oldest_ms or each.state is RoundState.LEFT_OUT)
        }

    def _is_due(self, now: int, period_ms: int) -> bool:
        if self._raft.time_ms(now) >= (self._last_time_ms or 0) + period_ms:
            return True
        if self._last_time_ms is not None or self._restarted_at is None:
            return False
        return now - self._restarted_at >= period_ms * 1000 // _SHARE_AFTER_RESTART

    def _propose(self, now: int, *, is_repeat: bool) -> None:
        if self._replica.state.level >= Since.COMPARISON:
            self._replica.begin_round(now, is_repeat=is_repeat)
            self._proposed = (self._raft.current_term, self._raft.last_index)
