"""The members' clocks, the cluster's date, and the correction of that date.

Keys expire by cluster time, which no wall clock can move. Only three things need the clocks: a new
level, from which on keys have dates; the end of an outage, in which cluster time stood still; and
an operator's correction. Then the leader takes the date on which a majority of the clocks agrees.
One clock that is wrong changes nothing.
"""

from quorate.kv.errors import CommandError
from quorate.kv.query import Query
from quorate.kv.replies import Reply
from quorate.node.status import ClockStatus
from quorate.raft.clock import MAX_SILENCE_US
from quorate.raft.configuration import NodeId
from quorate.replica.calendar import CORRECTION_LEVEL
from quorate.replica.replica import Replica
from quorate.wire.clock_message import ClockAnswer

AGREEMENT_MS = 2_000
"""Clocks that differ by no more agree."""
MAX_ROUND_TRIP_US = 1_000_000
"""An answer that took longer says too little about a clock."""
_JITTER_MS = 20
"""A reading replaces the last one only if they differ by more, so that `TIME` does not wobble."""

CLOCKS_DIFFER = (
    "the clocks of the members differ by more than 2 s: set them first, and restart the nodes that "
    "had a wrong one"
)


def agreed_clock(clocks_ms: list[int], *, majority: int) -> int | None:
    """Returns the middle one of the `majority` closest clocks; None if these do not agree."""
    clocks = sorted(clocks_ms)
    groups = [clocks[first : first + majority] for first in range(len(clocks) - majority + 1)]
    closest = min(groups, key=lambda group: group[-1] - group[0], default=None)
    if closest is None or closest[-1] - closest[0] > AGREEMENT_MS:
        return None
    return closest[majority // 2]


class Dates:
    """Keeps each clock as its difference from the monotonic clock of this server.

    Args:
        replica: of this node. It learns the date on which a majority agrees.
    """

    def __init__(self, replica: Replica[Query, Reply]) -> None:
        self._replica = replica
        self._raft = replica.raft
        self._at_zero_ms: dict[NodeId, int] = {}
        self._date_at_zero_ms = 0
        self._date_known_at: int | None = None

    # ------------------------------------------------------------------ clocks

    def read(self, node: NodeId, clock_ms: int, now: int) -> None:
        """Notes what the clock of a server shows, in milliseconds since 1970."""
        if clock_ms:
            self._at_zero_ms[node] = clock_ms - now // 1000

    def answered(self, node: NodeId, answer: ClockAnswer, now: int) -> None:
        """Takes in a later reading of a clock, which may have been set meanwhile."""
        round_trip_us = now - answer.asked_at
        if not 0 <= round_trip_us <= MAX_ROUND_TRIP_US:
            return
        read_at = now - round_trip_us // 2
        if answer.date_ms and node == self._raft.leader:
            self._note_date(answer.date_ms, read_at)
        change_ms = answer.clock_ms - read_at // 1000 - self._at_zero_ms.get(node, 0)
        if abs(change_ms) > _JITTER_MS + round_trip_us // 2000:
            self.read(node, answer.clock_ms, read_at)
            self.compare(now)

    def compare(self, now: int) -> None:
        """Tells the replica the date of the majority, after clocks or voters have changed."""
        # With only level 1 nothing has a date, and logs stay as commit 1ef8e93 writes them.
        if self._replica.state.latest_level > 1:
            self._replica.set_date(self.majority_date(now), now)

    def own_clock_ms(self, now: int) -> int:
        """Returns what the clock of this server shows."""
        return self._at_zero_ms[self._raft.me] + now // 1000

    def majority_date(self, now: int) -> int | None:
        """Returns the date on which a majority of the voters agrees; None if none does."""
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
            if member.id in self._at_zero_ms
        )

    # ------------------------------------------------------------------ the cluster's date

    def date_as_leader(self, now: int) -> int | None:
        """Returns the cluster's date, if this node leads and has applied all earlier terms.

        A follower cannot tell whether it lacks an entry that has changed the date.
        """
        raft, state = self._raft, self._replica.state
        if not raft.is_leader or state.level == 1 or state.last_applied_term != raft.current_term:
            return None
        return raft.time_ms(now) + state.calendar.offset_ms

    def cluster_date(self, now: int) -> int | None:
        """Returns the cluster's date, which goes on through an election; None if it is unknown."""
        if (date_ms := self.date_as_leader(now)) is not None:
            self._note_date(date_ms, now)
        if self._date_known_at is None or now - self._date_known_at > MAX_SILENCE_US:
            return None
        return self._date_at_zero_ms + now // 1000

    def _note_date(self, date_ms: int, now: int) -> None:
        self._date_at_zero_ms, self._date_known_at = date_ms - now // 1000, now

    def correct(self, by_ms: int, now: int, *, leader_address: str | None) -> bool:
        """Sets the cluster's date to the clocks of a majority.

        The entry holds that date, not a difference. So a second entry changes nothing, and one that
        is committed late is still right.

        Args:
            by_ms: the change that the operator has agreed to. An order that comes late or twice
                does not fit any more.
            now: the present time.
            leader_address: where clients reach the leader, if it is known.

        Returns:
            Whether the date differed from the clocks.

        Raises:
            CommandError: nothing was changed.
        """
        if not self._raft.is_leader:
            raise CommandError(leader_address or "no leader is known", code="NOTLEADER")
        state = self._replica.state
        if state.last_applied_term != self._raft.current_term or self._raft.is_transferring:
            raise CommandError("the leader is changing: try again in a moment", code="TRYAGAIN")
        date_ms, clocks_ms = self.date_as_leader(now), self.majority_date(now)
        if date_ms is None or state.level < CORRECTION_LEVEL:
            raise CommandError(
                f"the date can be corrected from level {CORRECTION_LEVEL} on, and the cluster has "
                f"level {state.level}: `quorate date` says what to do"
            )
        if clocks_ms is None:
            raise CommandError(CLOCKS_DIFFER)
        if abs(clocks_ms - date_ms) <= AGREEMENT_MS:
            return False
        if abs(clocks_ms - date_ms - by_ms) > AGREEMENT_MS:
            raise CommandError(
                f"the date would change by {clocks_ms - date_ms} ms, not by {by_ms} ms: check the "
                "clocks, and run `quorate date` again"
            )
        self._replica.correct_date(clocks_ms, now)
        return True
