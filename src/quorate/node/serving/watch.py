"""Detects that a node has been unable to serve for longer than an election explains.

A known leader proves nothing: the node's own messages may be lost, or it may be far behind. So a
probe decides: a linearizable read. It is made only after the node has had no leader, no state or
only late messages for a while, or a request has waited. If the probe takes too long, the node is
unconfirmed until the probe succeeds.

Progress excuses a slow probe, but only until the node is far behind (`replica.pace`). That needs no
request: subscribers, caches and blocked clients send none.
"""

from typing import Final

from quorate.kv.reads import Query
from quorate.node.monitoring.serving_state import ServingState
from quorate.protocol.replies import Reply
from quorate.replica.outcomes import Completed, ReadAnswered, ReadReady, Report
from quorate.replica.replica import Replica

PROBE_TICKET: Final = 0
"""The ticket of the probe. The tickets of `PendingRequests` are positive."""
CHECK_PERIOD_US: Final = 100_000
ELECTION_TIMEOUTS: Final = 4
"""An election can take this many: up to two until it begins, and two more after a split vote."""


class ServingWatch:
    """Watches one node.

    Args:
        replica: makes the read.
        state: gets `is_unconfirmed` and `is_far_behind`.

    Attributes:
        is_probing: whether the read is under way, so that `take_reports` is needed; read-only.
        check_at: while there is a leader, `check` has nothing to do before this time; read-only.
        deadline: when `check` has to be called even if nothing else happens; read-only.
    """

    def __init__(
        self,
        replica: Replica[Query, Reply],
        state: ServingState,
        *,
        command_timeout_us: int,
        election_timeout_us: int,
    ) -> None:
        self.is_probing = False
        self.check_at = 0
        self.deadline: int | None = None
        self._replica = replica
        self._state = state
        self._timeout_us = max(command_timeout_us, ELECTION_TIMEOUTS * election_timeout_us)
        self._probe_us = command_timeout_us // 2  # before a request times out and ends the doubt
        self._doubted_at: int | None = None
        self._served_at = 0
        self._probed_at = 0
        self._fails_at = 0
        self._next_handover_at = 0

    def check(self, now: int, *, waiting_since: int | None) -> bool:
        """Updates the state; returns whether the replica got a new read.

        Args:
            now: the present time.
            waiting_since: when the oldest unanswered request began, if there is one.
        """
        was_probing = self.is_probing
        self._state.is_far_behind = self._replica.pace.is_far_behind
        if self._state.is_far_behind and now >= self._next_handover_at:
            self._hand_over(now)
        if self._state.is_unconfirmed:
            self.deadline = None
        elif self._is_merely_busy(now):
            self._served_at, self._doubted_at, self.deadline = now, None, None
            self._fails_at = now + self._timeout_us
        elif not self.is_probing:
            self._probe_if_due(now, waiting_since)
        else:
            self._state.is_unconfirmed = now >= self._fails_at
            self.deadline = None if now >= self._fails_at else self._fails_at
        self.check_at = min(now + CHECK_PERIOD_US, self.deadline or now + CHECK_PERIOD_US)
        return self.is_probing and not was_probing

    def take_reports(self, reports: list[Report], now: int) -> list[Report]:
        """Handles the reports of the replica; returns those that are meant for clients."""
        others = [report for report in reports if report.ticket != PROBE_TICKET]
        if len(others) < len(reports):
            self.is_probing = self._state.is_unconfirmed = False
            self._doubted_at = self.deadline = None
            self._served_at = self.check_at = now
            self._replica.pace.note_confirmed_read()
        elif any(isinstance(report, Completed | ReadAnswered | ReadReady) for report in others):
            # The node is slow, but serves: the read gets as much time as a client's.
            self._fails_at = max(self._fails_at, self._probed_at + self._timeout_us)
        return others

    def _hand_over(self, now: int) -> None:
        """Lets another node lead, if this one does: all writes wait for the leader's results."""
        successor = self._replica.successor(now)
        if successor is not None and self._replica.transfer_leadership(successor, now):
            self._next_handover_at = now + self._timeout_us

    def _probe_if_due(self, now: int, waiting_since: int | None) -> None:
        since = None if waiting_since is None else max(waiting_since, self._served_at)
        if self._lacks_leader_or_state or self._replica.pace.are_reports_late:
            since = min(each for each in (since, self._doubted_at, now) if each is not None)
        self._doubted_at = since
        if since is None:
            self.deadline = None
        elif now < since + self._probe_us:
            self.deadline = since + self._probe_us
        else:
            self._replica.read(PROBE_TICKET, None)
            self.is_probing, self._probed_at = True, now
            # After a pause of the process the doubt is old, and the read still needs its time.
            self._fails_at = max(since + self._timeout_us, now + self._timeout_us // 3)
            self.deadline = self._fails_at

    @property
    def _lacks_leader_or_state(self) -> bool:
        raft = self._replica.raft
        lacks_state = raft.snapshot_is_lost or raft.receiving is not None
        return raft.leader is None or lacks_state or self._replica.is_restoring

    def _is_merely_busy(self, now: int) -> bool:
        """Whether a long command or a large value delays everything, as on any other node."""
        replica = self._replica
        if replica.pace.are_reports_late and not replica.pace.is_held_up(now):
            return False
        if replica.is_working(now) or replica.raft.handles_large_entry:
            return True
        is_moving = replica.moved_at is not None and now < replica.moved_at + self._probe_us
        return is_moving and not self._lacks_leader_or_state
