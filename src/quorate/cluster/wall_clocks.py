"""Tracks the members' wall clocks, and reads and corrects the cluster's Unix time (its `date`).

Keys expire by cluster time, which is monotonic and unaffected by wall clocks. Wall clocks are
needed in only three cases: when a new feature level introduces Unix times for keys, after an outage
or a suspension during which cluster time stood still, and when an operator requests a correction.
In these cases the leader uses the Unix time on which a majority of the clocks agrees, so one wrong
clock has no effect.
"""

from typing import NamedTuple

from quorate.cluster.admin_requests import not_leader_error
from quorate.kv.errors import RefusedError
from quorate.kv.reads import Query
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.protocol.status import ClockStatus
from quorate.raft.clock import MAX_SILENCE_US
from quorate.raft.configuration import NodeId
from quorate.replica.records import Calendar
from quorate.replica.replica import Replica
from quorate.wire.clock_message import ClockAnswer

AGREEMENT_MS = 2_000
"""Two clocks agree if they differ by at most this much."""
MAX_ROUND_TRIP_US = 1_000_000
"""A reading with a longer round trip is too imprecise to use."""
_SILENCE_US = 2_000_000
"""A node counts as silent after this time, which is four intervals between clock requests."""
_JITTER_MS = 20
"""A reading replaces the last one only if they differ by more than this, to keep `TIME` steady."""

CLOCKS_DIFFER = (
    "the clocks of the members differ by more than 2 s: set them first, and restart the nodes that "
    "had a wrong one"
)


def agreed_clock(clocks_ms: list[int], *, majority: int) -> int | None:
    """Returns the median of the `majority` closest clocks; None if those clocks do not agree."""
    clocks = sorted(clocks_ms)
    groups = [clocks[first : first + majority] for first in range(len(clocks) - majority + 1)]
    closest = min(groups, key=lambda group: group[-1] - group[0], default=None)
    if closest is None or closest[-1] - closest[0] > AGREEMENT_MS:
        return None
    return closest[majority // 2]


class _DateReading(NamedTuple):
    """The cluster's Unix time minus the monotonic clock. Valid until `calendar` is replaced."""

    at_zero_ms: int
    read_at: int
    calendar: Calendar


class WallClocks:
    """Stores each member's wall clock as an offset from this node's monotonic clock.

    If this node's wall clock jumps, either the clock was set, or the machine was suspended and its
    monotonic clock stood still. After a suspension all earlier readings are behind, so the status
    omits each clock until it has been read again.
    """

    def __init__(self, replica: Replica[Query, Reply]) -> None:
        self._replica = replica
        self._raft = replica.raft
        self._at_zero_ms: dict[NodeId, int] = {}
        self._read_at: dict[NodeId, int] = {}
        self._jumped_at = 0
        self._missed_ms = 0  # in suspensions, since the cluster's Unix time was last checked
        self._date: _DateReading | None = None

    # ------------------------------------------------------------------ clocks

    def read(self, node: NodeId, clock_ms: int, now: int) -> None:
        """Records what the clock of a node shows, in milliseconds since 1970."""
        if not clock_ms:
            return
        at_zero_ms = clock_ms - now // 1000
        change_ms = at_zero_ms - self._at_zero_ms.get(node, at_zero_ms)
        if node == self._raft.me and abs(change_ms) > AGREEMENT_MS:
            self._jumped_at = now
        self._at_zero_ms[node], self._read_at[node] = at_zero_ms, now

    def answered(self, node: NodeId, answer: ClockAnswer, now: int) -> None:
        """Records a later reading of a clock, which may have been set meanwhile."""
        round_trip_us = now - answer.asked_at
        if not 0 <= round_trip_us <= MAX_ROUND_TRIP_US or answer.asked_at < self._jumped_at:
            return
        self._read_at[node] = read_at = now - round_trip_us // 2
        if answer.date_ms and node == self._raft.leader:
            self._note_date(answer.date_ms, read_at)
        change_ms = answer.clock_ms - read_at // 1000 - self._at_zero_ms.get(node, 0)
        if abs(change_ms) > _JITTER_MS + round_trip_us // 2000:
            self.read(node, answer.clock_ms, read_at)
            self.compare(now)
        if self._missed_ms:
            self._make_up_for_suspension(now)

    def resumed(self, missed_ms: int, now: int) -> None:
        """Records that this machine was suspended, while its monotonic clock stood still."""
        self._missed_ms += missed_ms
        self._jumped_at = now

    def is_silent(self, node: NodeId, now: int) -> bool:
        """Whether a node has stopped answering. Followers exchange no other regular messages."""
        return node not in self._read_at or now > self._read_at[node] + _SILENCE_US

    def compare(self, now: int) -> None:
        """Passes the majority's Unix time to the replica, after clocks or voters have changed."""
        # Level 1 has no Unix times, so its logs must contain none.
        if self._replica.state.latest_level >= Since.DATES:
            self._replica.set_date(self.majority_date(now), now)

    def own_clock_ms(self, now: int) -> int:
        """Returns what the clock of this node shows."""
        return self._at_zero_ms[self._raft.me] + now // 1000

    def majority_date(self, now: int) -> int | None:
        """Returns the Unix time on which a majority of the voters agrees; None if none does."""
        configuration = self._raft.configuration
        voters = configuration.voter_ids
        clocks = [at_zero_ms for node, at_zero_ms in self._at_zero_ms.items() if node in voters]
        agreed_ms = agreed_clock(clocks, majority=configuration.majority)
        return None if agreed_ms is None else agreed_ms + now // 1000

    def clocks(self, now: int) -> tuple[ClockStatus, ...]:
        """Returns what the clocks of the members show, as far as they were read."""
        return tuple(
            ClockStatus(member.id, self._at_zero_ms[member.id] + now // 1000)
            for member in self._raft.configuration.members
            if member.id in self._at_zero_ms and self._read_at[member.id] >= self._jumped_at
        )

    # ------------------------------------------------------------------ the cluster's Unix time

    def date_as_leader(self, now: int) -> int | None:
        """Returns the cluster's Unix time, if this node leads and has applied all earlier terms.

        A follower cannot tell whether it is missing an entry that changed the Unix time.
        """
        raft, state = self._raft, self._replica.state
        is_informed = raft.is_leader and state.last_applied_term == raft.current_term
        if not is_informed or state.level < Since.DATES:
            return None
        return raft.time_ms(now) + state.calendar.offset_ms

    def cluster_date(self, now: int) -> int | None:
        """Returns the cluster's Unix time, even during an election; None if it is unknown."""
        if (date_ms := self.date_as_leader(now)) is not None:
            self._note_date(date_ms, now)
        date = self._date
        if date is None or date.calendar != self._replica.state.calendar:
            return None
        is_recent = date.read_at >= max(self._jumped_at, now - MAX_SILENCE_US)
        return date.at_zero_ms + now // 1000 if is_recent else None

    def _note_date(self, date_ms: int, now: int) -> None:
        self._date = _DateReading(date_ms - now // 1000, now, self._replica.state.calendar)

    def _make_up_for_suspension(self, now: int) -> None:
        """Advances the cluster's Unix time, if a suspension explains why it is behind the clocks.

        As after an outage, cluster time does not jump, so no lease or session ends early. A
        follower keeps checking until the time is right, because it may become the leader.
        """
        configuration = self._raft.configuration
        clocks = [
            self._at_zero_ms[node] + now // 1000
            for node in configuration.voter_ids
            if node in self._at_zero_ms and self._read_at[node] >= self._jumped_at
        ]
        clocks_ms = agreed_clock(clocks, majority=configuration.majority)
        date_ms = self.cluster_date(now)
        if clocks_ms is None or date_ms is None:
            return
        if not AGREEMENT_MS < clocks_ms - date_ms <= self._missed_ms + AGREEMENT_MS:
            self._missed_ms = 0
        elif self._raft.is_leader:
            self._replica.correct_date(clocks_ms, now, shifts_deadlines=False)

    def correct(
        self, by_ms: int, now: int, *, shifts_deadlines: bool, leader_address: str | None
    ) -> bool:
        """Sets the cluster's Unix time to the time on a majority of the clocks.

        The entry contains an absolute time, not a difference. So a duplicate entry changes nothing,
        and an entry that is committed late is still correct.

        Args:
            by_ms: the change that the operator has confirmed. A late or duplicate request no longer
                matches, and changes nothing.
            shifts_deadlines: whether keys keep their times to live. If not, the time can only move
                forward. That uses the entry that ends an outage, which exists since level 2.

        Returns:
            Whether the cluster's Unix time differed from the clocks.

        Raises:
            RefusedError: nothing was changed.
        """
        if not self._raft.is_leader:
            raise not_leader_error(leader_address)
        state = self._replica.state
        if state.last_applied_term != self._raft.current_term or self._raft.is_transferring:
            raise RefusedError("the leader is changing: try again in a moment", code="TRYAGAIN")
        date_ms, clocks_ms = self.date_as_leader(now), self.majority_date(now)
        if date_ms is None:
            raise RefusedError("the cluster has level 1, which has no date")
        if shifts_deadlines and state.level < Since.DATE_CORRECTION:
            raise RefusedError(
                f"the date can be corrected from level {Since.DATE_CORRECTION} on, and the "
                f"cluster has level {state.level}: `quorate date` says what to do"
            )
        if clocks_ms is None:
            raise RefusedError(CLOCKS_DIFFER)
        if abs(clocks_ms - date_ms) <= AGREEMENT_MS:
            return False
        if abs(clocks_ms - date_ms - by_ms) > AGREEMENT_MS:
            raise RefusedError(
                f"the date would change by {clocks_ms - date_ms} ms, not by {by_ms} ms: check the "
                "clocks, and run `quorate date` again"
            )
        if clocks_ms < date_ms and not shifts_deadlines:
            raise RefusedError("the date is ahead of the clocks: `quorate date` says what to do")
        self._replica.correct_date(clocks_ms, now, shifts_deadlines=shifts_deadlines)
        return True
