"""Decides whether the cluster skips a step of a user's class that failed (`replica.failures`).

A *step*, such as one command, is identified by its `Place` in the log. The decision is a log entry
called a *ruling*. A node on which a step failed keeps reporting the failure to all members until
its log contains a ruling. A member that executed the step successfully replies to say so.

The leader makes the ruling. The step is skipped if it failed on every member, including learners.
It is kept as soon as one member has executed it successfully. A member that is down may have
executed and acknowledged the step, so the others wait until that member is back or is removed.

A report stays true until the first ruling, so it is valid in any term and after any delay.
"""

import msgspec

from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.levels import Since
from quorate.raft.configuration import NodeId
from quorate.raft.messages import StepReport
from quorate.raft.ready import Envelope
from quorate.replica.failures import FailureGuard, Ruling
from quorate.replica.state_machine import Place

REPEAT_US = 100_000
"""The time between two reports of one failure."""


class Rulings(NodePart):
    """Exchanges failure reports, and proposes rulings as leader. Sleeps without a user's class."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._replica = parts.replica
        self._raft = parts.replica.raft
        self._failed: dict[NodeId, tuple[Place, str]] = {}  # with the id of the data directory
        self._sent: Place | None = None
        if parts.service.version is None:
            self.sleep()

    def advance(self, turn: Turn) -> None:
        replica, guard = self._replica, self._replica.guard
        assert guard is not None
        place = guard.undecided  # it may be in the entry that sets the level
        has_rulings = place is not None or replica.state.level >= Since.RULINGS
        for node, report in replica.take_step_reports().items():
            if has_rulings and self._raft.configuration.member(node):
                self._take(guard, node, report, turn)
        if place is None:
            return
        if self.timer_at is None or place != self._sent:
            self._sent = place
            self.set_timer(turn.now + REPEAT_US)
            for member in self._raft.configuration.members:
                if member.id != self._raft.me:
                    self._send(member.id, place, turn, has_failed=True)
        if self._have_all_failed(place):
            assert guard.failure is not None
            self._rule(guard, Ruling(place, guard.failure.reply), turn)

    def _take(self, guard: FailureGuard, node: NodeId, report: StepReport, turn: Turn) -> None:
        place = Place(report.entry, report.position)
        if not report.has_failed:
            if place == guard.undecided:
                self._rule(guard, Ruling(place, None), turn)
        elif guard.has_passed(place, self._replica.state.last_applied):
            self._send(node, place, turn, has_failed=False)
            self._rule(guard, Ruling(place, None), turn)
        else:
            self._failed[node] = place, report.data_id

    def _have_all_failed(self, place: Place) -> bool:
        return all(
            member.id == self._raft.me or self._has_failed(member.id, member.data_id, place)
            for member in self._raft.configuration.members
        )

    def _has_failed(self, node: NodeId, data_id: str, place: Place) -> bool:
        failed_at, reporter = self._failed.get(node, (None, ""))
        return failed_at == place and data_id in ("", reporter)

    def _send(self, to: NodeId, place: Place, turn: Turn, *, has_failed: bool) -> None:
        report = StepReport(0, 0, *place, has_failed, self.parts.identity.data_id)
        turn.messages = [*(turn.messages or ()), Envelope(to, report)]

    def _rule(self, guard: FailureGuard, ruling: Ruling, turn: Turn) -> None:
        if self._raft.is_leader and not guard.has_ruling(ruling.place):
            self._replica.propose_ruling(msgspec.msgpack.encode(ruling), turn.now)
