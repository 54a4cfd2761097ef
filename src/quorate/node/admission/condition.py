"""Tells the rules, and the features that wait by themselves, how the node is doing."""

from quorate.node.admission.verdicts import NodeCondition
from quorate.node.connections.connection import ReplySlot
from quorate.node.definitions.parser import Parser
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.turn import NodePart, NodeParts
from quorate.protocol.levels import Since


class Condition(NodePart):
    """Whether the node is stalled, working or shutting down. `replica.pace` explains stalls."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.is_working = False
        """`Replica.is_working` in this pass."""
        self.worked_at = -1
        """When that was last true."""
        self.is_leaving = False
        self.held: dict[ReplySlot, None] = {}
        """The writes that `Admission` has made `HELD`, in the order of arrival."""
        self._replica = parts.replica
        self._pace = parts.replica.pace
        self._parser = parts.get(Parser)
        self._window = parts.get(InFlight).own_session.window

    def note_work(self, now: int) -> None:
        self.is_working = self._replica.is_working(now)
        if self.is_working:
            self.worked_at = now

    def leave(self) -> None:
        """Stops extending the deadlines of requests, because the node is shutting down."""
        self.is_leaving = True

    def is_stalled(self, now: int) -> bool:
        """Whether a request that arrives now may have to wait for a long command."""
        return self._pace.are_writes_stalled or self._pace.had_long_stall(now)

    def waits_for_long_command(self, now: int) -> bool:
        """Whether a long stall is the reason why requests get no answer."""
        is_delayed = self._pace.had_long_stall(now) and self._replica.is_working(now)
        return is_delayed and not self.is_leaving

    def at(self, now: int) -> NodeCondition:
        replica, pace, timeout_us = self._replica, self._pace, self.parts.limits.command_timeout_us
        has_moved = replica.moved_at is not None and now < replica.moved_at + timeout_us
        has_large_values = self._parser.level >= Since.LARGE_VALUES
        return NodeCondition(
            now=now,
            timeout_us=timeout_us,
            is_leaving=self.is_leaving,
            is_working=self.is_working,
            worked_at=self.worked_at,
            long_stall_at=pace.long_stall_at,
            had_long_stall=pace.had_long_stall(now),
            waits_for_long_command=self.waits_for_long_command(now),
            are_writes_stalled=pace.are_writes_stalled,
            holds_writes=self.is_stalled(now) or bool(self.held),
            is_overloaded=self._window.is_overloaded(now),
            waits_for_large_data=has_large_values and not pace.is_far_behind,
            moves_large_data=has_moved or replica.raft.handles_large_entry,
        )
