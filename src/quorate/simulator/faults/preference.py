"""Checks that the cluster backs off from a preferred leader that keeps failing.

A preferred member is killed soon after it becomes leader, and is restarted like any other server.
The wait before leadership returns to that member doubles each time, so `n` returns take at least
`2**n - 1` times the initial wait.
"""

import contextlib
import random
from functools import partial

from quorate.kv.errors import RefusedError
from quorate.node.node import Node
from quorate.node.upkeep.preferred_leader import MAX_DOUBLINGS, PreferredLeader, decode_preference
from quorate.raft.configuration import NodeId
from quorate.raft.entry import EntryKind
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import InvariantError


class FailingPreferred:
    """Makes one or two initial members preferred leaders, and clears the preference at `until`."""

    def __init__(self, cluster: SimulatedCluster, rng: random.Random, *, until: int) -> None:
        self._scheduler = cluster.scheduler
        self._servers = cluster.in_use
        self._rng = rng
        self._until = until
        self._wait_us = cluster.settings.node.preference_wait_us
        ids = [server.id for server in self._servers]
        self._preferred = rng.sample(ids, min(len(ids) - 1, rng.choice((1, 1, 2))))
        self._offered_term = 0
        self._taken_term = 0  # a partitioned leader keeps offering the same term
        self._returns = 0

    def operate(self) -> None:
        """Sets the preference, kills a preferred leader, and schedules the next call."""
        wanted = self._preferred if self._scheduler.now < self._until else []
        for server in self._servers:
            if server.node is None or not server.raft.is_leader:
                continue
            if bool(server.node.state.preference) != bool(wanted):
                server.feed(partial(_prefer, server, wanted))
            elif server.id in wanted:
                server.kill(power=self._rng.random() < 0.5)
        self._scheduler.after(self._rng.randrange(1, self._wait_us), self.operate)

    def after_event(self) -> None:
        """Counts the transfers that have succeeded. Raises `InvariantError`."""
        for server in self._servers:
            if server.node is None or not (raft := server.raft).is_leader:
                continue
            is_offered = raft.current_term == self._offered_term > self._taken_term
            if is_offered and raft.has_committed_in_term:
                self._taken_term = raft.current_term
                if server.id in self._preferred:
                    self._count_return(server)
            if raft.is_transferring and raft.last_index > raft.log_start.index:
                last = raft.entry_at(raft.last_index)
                if last.kind is EntryKind.PREFERENCE and (
                    decode_preference(last.data).suspended_until_ms <= last.time_ms
                ):
                    self._offered_term = max(self._offered_term, raft.current_term + 1)

    def _count_return(self, server: SimulatedServer) -> None:
        server.happened["returns to a preferred leader"] += 1
        self._returns += 1
        waits = self._scheduler.now // self._wait_us
        for_each = min((waits + 1).bit_length() - 1, MAX_DOUBLINGS) + (waits >> MAX_DOUBLINGS)
        if self._returns > for_each * len(self._preferred):
            raise InvariantError(
                f"leadership flaps: it has returned to the members {self._preferred} "
                f"{self._returns} times within {waits + 1} first waits"
            )


def _prefer(server: SimulatedServer, nodes: list[NodeId], node: Node) -> None:
    with contextlib.suppress(RefusedError):  # the next call tries again
        node.parts.get(PreferredLeader).prefer(nodes, server.clock.now)
