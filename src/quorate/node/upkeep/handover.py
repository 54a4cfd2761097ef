"""Transfers leadership away from a leader for which all writes have to wait.

Write results come from the leader, so they wait while it does not apply its entries. It is then

- far behind a majority (`replica.pace`);
- replaying the log of earlier terms. Its lag would not reveal that: with the old leader gone, the
  new one may be part of every majority;
- holding its entries, because a snapshot or a digest has long been reading a class; or
- holding them because its memory is exhausted (`replica.pressure`).

In the first three cases, the successor must have applied more than the leader. So nodes that are
all loading or replaying do not pass leadership around, and an idle class has no election.
"""

from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.node.upkeep.preferred_leader import PreferredLeader
from quorate.node.upkeep.serving import patience_us
from quorate.raft.configuration import NodeId


class Handover(NodePart):
    """Sleeps on a node that does not forward, or that runs an application's own state machine."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._replica = parts.replica
        self._raft = parts.replica.raft
        self._pause_us = patience_us(parts)
        self._not_before = 0
        service = parts.service
        if not (parts.settings.raft.forwarding and (service.has_keys or service.holds_entries)):
            self.sleep()

    def advance(self, turn: Turn) -> None:
        replica, now = self._replica, turn.now
        if not self._raft.is_leader or now < self._not_before:
            return
        if replica.pressure.is_exhausted:
            self._transfer(replica.successor(now), now)
        elif replica.delays_commands(now):
            if (successor := replica.successor_ahead(now)) is not None:
                self.parts.get(PreferredLeader).excuse(now)
                self._transfer(successor, now)
        elif replica.pace.is_far_behind or replica.replays_backlog:
            self._transfer(replica.successor_ahead(now), now)

    def _transfer(self, successor: NodeId | None, now: int) -> None:
        if successor is not None and self._replica.transfer_leadership(successor, now):
            self._not_before = now + self._pause_us
