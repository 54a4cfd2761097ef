"""Raises the feature level without an operator, after a grace period in which nodes can go back.

Each node counts how long it has run its release, and reports the rest of its grace period to the
other members along with its clock (`wire.clock_message`). Once all grace periods are over, the
leader also asks for each member's status, and raises the level if `quorate upgrade --check` would
call that safe.

The count is stored in the node's identity, not in the log, which the previous release must still be
able to read. It starts again when the node runs another release, or gets a new directory through a
restore or healing. It uses only the monotonic clock, so setting a wall clock has no effect.

This module does no I/O except through the store, so the simulator runs it too.
"""

import contextlib
import logging

from quorate.admin.survey import Survey
from quorate.admin.upgrade import CATCH_UP_S, Release, judge
from quorate.kv.errors import RefusedError
from quorate.node.node import Node
from quorate.protocol.status import GracePeriod
from quorate.raft.configuration import NodeId
from quorate.storage.errors import DiskFullError
from quorate.storage.store import Store
from quorate.wire.clock_message import ClockAnswer, ClockQuestion

MAX_STEP_US = 60_000_000
"""The most that one call counts. A longer pause means that the node did not run meanwhile."""
_SAVES = 1000
"""How often the count is saved during the grace period. A restart loses ten minutes at most."""
_CATCH_UP_US = round(CATCH_UP_S * 1e6)
_OVER = GracePeriod(left_ms=0, keeps_level=False)

log = logging.getLogger("quorate")


class AutomaticRaise:
    """Counts one node's grace period, and raises the level when it is due and this node leads."""

    def __init__(self, node: Node, store: Store, now: int) -> None:
        self._node = node
        self._store = store
        self._periods = node.overview.grace_periods
        self._uptime_us = self._saved_us = store.uptime_ms * 1000
        self._counted_at = now
        self._answers: dict[NodeId, ClockAnswer] = {}
        self._earlier: tuple[Survey, int] | None = None  # and when it was taken

    def question(self, now: int) -> ClockQuestion:
        """Returns the question to send to each other member."""
        return ClockQuestion(now, wants_status=self._is_due())

    def answer(self, question: ClockQuestion, clock_ms: int, date_ms: int) -> ClockAnswer:
        """Returns the answer to another member's question; see `ClockAnswer` for the times."""
        period = self._periods.get(self._node.raft.me)
        status = self._node.status() if question.wants_status else None
        return ClockAnswer(question.asked_at, clock_ms, date_ms, period, status)

    def answered(self, member: NodeId, answer: ClockAnswer) -> None:
        """Records what another member has reported."""
        self._answers[member] = answer
        self._periods[member] = answer.grace_period

    def advance(self, now: int) -> bool:
        """Counts the time since the last call. Returns whether it has proposed the new level.

        Raises:
            StorageError: the disk has failed while the count was saved.
        """
        level = self._node.level
        if level.present >= level.offered:
            self._periods.clear()
            return False
        self._count(now)
        if not self._is_due() or not self._is_safe(now):
            return False
        self._earlier = None  # a further attempt has to wait for the entry of this one
        with contextlib.suppress(RefusedError):  # the clocks differ, which is a finding too
            level.raise_to_latest(now, leader_address=None)
            log.info("raising the cluster to level %d, as the grace period is over", level.offered)
            return True
        return False

    def _count(self, now: int) -> None:
        settings = self._node.parts.settings
        step_us, self._counted_at = min(now - self._counted_at, MAX_STEP_US), now
        self._uptime_us = min(self._uptime_us + step_us, settings.grace_period_us)
        left_ms = (settings.grace_period_us - self._uptime_us) // 1000
        self._periods[self._node.raft.me] = GracePeriod(left_ms, settings.keeps_level)
        if self._uptime_us - self._saved_us >= settings.grace_period_us // _SAVES:
            self._saved_us = self._uptime_us
            with contextlib.suppress(DiskFullError):  # the next start then counts this time again
                self._store.remember_uptime(self._uptime_us // 1000)

    def _is_due(self) -> bool:
        """Whether this node leads, and no member needs more time or keeps the level."""
        raft = self._node.raft
        members = raft.configuration.members
        return raft.is_leader and all(self._periods.get(each.id) == _OVER for each in members)

    def _is_safe(self, now: int) -> bool:
        """Compares the members' recent statuses with earlier ones, as the operator's check does."""
        node, oldest = self._node, now - _CATCH_UP_US
        recent = [each.status for each in self._answers.values() if each.asked_at >= oldest]
        later = Survey([node.status(), *filter(None, recent)], {})
        if self._earlier is None or self._earlier[1] < oldest:
            self._earlier = later, now
            return False
        info = node.overview.info
        release = Release(info.version, node.level.levels, info.build)
        verdict = judge(self._earlier[0], later, release)
        return verdict.is_safe and verdict.step == "raise-level"
