"""The faults that remain while a run checks that a majority makes progress.

If every link were repaired first, a faulty server that stays in the way of the others would go
unnoticed. So the run chooses a healthy, connected majority, and the other servers keep their faults
for as long as the check takes. TigerBeetle's simulator does the same in its liveness mode.
"""

import random
from collections.abc import Callable, Iterable
from itertools import permutations

from quorate.raft.configuration import Configuration, Member
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Link
from quorate.simulator.machines.server import SimulatedServer

_FAULTS = ("dead", "slow", "partitioned", "deaf", "deaf", "mute", "random links", "random links")
"""What may be wrong with the minority; repeated values are drawn more often."""
_WITH_LEADER = 0.7
"""How often the leader is chosen first. Slowness is exempt, because it deposes no leader."""
_STALL_US = 3_000_000
"""How long the disks of slow servers stall."""
_DELAY_US = 20_000
"""The delay of messages to and from slow servers.

A slow server may remain the leader. With a longer delay and one entry per message, it would commit
almost nothing.
"""
_DELAYS_PER_SESSION = 200
"""A session must outlast this many delays, or a slow leader would expire it before its use.

Each client may have an entry waiting, and each message in flight may carry only one of them.
"""


class Minority:
    """Chooses servers that the cluster must be able to do without, and makes them faulty.

    Args:
        configurations: returns all configurations that may be in force.

    Attributes:
        fault: the name of what is wrong with them.
        servers: the chosen servers, possibly none.
    """

    def __init__(
        self,
        cluster: SimulatedCluster,
        configurations: Callable[[], Iterable[Configuration]],
        rng: random.Random,
    ) -> None:
        self._cluster = cluster
        self._configurations = configurations
        self._rng = rng
        self.fault = rng.choice(_FAULTS)
        self.servers: list[SimulatedServer] = []
        candidates = rng.sample(cluster.in_use, len(cluster.in_use))
        if cluster.leaders and self.fault != "slow" and rng.random() < _WITH_LEADER:
            candidates.sort(key=lambda server: server is not cluster.leader)
        for server in candidates:
            self.servers.append(server)
            if not self.leaves_a_majority:
                self.servers.pop()
        if self.servers:
            del self.servers[rng.randint(1, len(self.servers)) :]

    @property
    def leaves_a_majority(self) -> bool:
        """Whether the other servers suffice. A membership change under way can end this."""
        # Counted here, because `Configuration.is_majority` is under test.
        return all(
            2 * sum(map(self._is_able, each.voters)) > len(each.voters)
            for each in self._configurations()
        )

    def _is_able(self, member: Member) -> bool:
        server = self._cluster.servers[member.id]
        has_state = server.has_data_of(member.data_id) and not server.lacks_its_snapshot
        return has_state and server not in self.servers

    def disable(self, keep_down: Callable[[SimulatedServer], None]) -> None:
        """Injects faults that last until `Faults.heal`."""
        ids = {server.id for server in self.servers}
        links = [link for link in permutations(self._cluster.servers, 2) if ids.intersection(link)]
        match self.fault:
            case "dead":
                for server in self.servers:
                    keep_down(server)
            case "slow":
                node = self._cluster.settings.node
                longest_us = node.sessions.ttl_ms * 1000 // _DELAYS_PER_SESSION
                delay_us = min(_DELAY_US, longest_us * node.raft.max_appends_in_flight)
                self._cluster.network.slow_down(links, delay_us)
                for server in self.servers:
                    server.disk.stall(_STALL_US)
            case "partitioned":
                self._block(links)
            case "deaf":
                self._block([(sender, to) for sender, to in links if to in ids])
            case "mute":
                self._block([(sender, to) for sender, to in links if sender in ids])
            case _:
                self._block([link for link in links if self._rng.random() < 0.5])

    def _block(self, links: list[Link]) -> None:
        """Blocks connections. In half of the runs, the servers also see them close."""
        self._cluster.network.block(links)
        if self._rng.random() < 0.5:
            for sender, to in links:
                self._cluster.servers[sender].break_link(to)
                self._cluster.servers[to].break_link(sender)
