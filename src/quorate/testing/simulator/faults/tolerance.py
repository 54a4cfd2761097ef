"""Whether the cluster can lose the data of a node, in each configuration that may be in force."""

from collections.abc import Iterator, Sequence

from quorate.raft.configuration import Configuration
from quorate.testing.simulator.checks.configurations import CommittedConfigurations
from quorate.testing.simulator.machines.server import SimulatedServer
from quorate.testing.simulator.workloads.operator import Operator


class Tolerance:
    """Decides which server may lose its data, in a cluster whose members change.

    Args:
        servers: all servers that were started.
        committed: the configurations that were committed.
        operator: changes the members.
    """

    def __init__(
        self,
        servers: Sequence[SimulatedServer],
        committed: CommittedConfigurations,
        operator: Operator,
    ) -> None:
        self._servers = servers
        self._committed = committed
        self._operator = operator

    def can_spare(self, server: SimulatedServer) -> bool:
        """Whether the cluster can do without the data of a server."""
        if server.lacks_its_snapshot:
            return False
        if not self._operator.is_calm:
            return False  # a change under way may make a configuration that is not known here yet
        return all(self._is_enough(server, possible) for possible in self._possible())

    def _is_enough(self, lost: SimulatedServer, configuration: Configuration) -> bool:
        voters = [server for server in self._servers if configuration.is_voter(server.id)]
        if any(server.lacks_its_snapshot or self._has_lost_data(server) for server in voters):
            return False
        return lost not in voters or len(voters) - 1 > len(configuration.voters) // 2

    def _has_lost_data(self, server: SimulatedServer) -> bool:
        """Whether the cluster knows a server by data that it has lost."""
        member = self._committed.latest.member(server.id)
        if member is None or not member.data_id:
            return member is not None and not server.founders
        return member.data_id != server.disk.data_id

    def _possible(self) -> Iterator[Configuration]:
        """Yields all configurations that may be in force, also after a restart or a promotion."""
        for configuration in (self._committed.latest, *self._uncommitted()):
            yield configuration
            for node in configuration.promoting:
                yield configuration.with_voter(node)

    def _uncommitted(self) -> Iterator[Configuration]:
        index = self._committed.latest_index
        for server in self._servers:
            yield from server.disk.record.configurations_after(index)
            if server.node is not None and server.node.raft.membership.index > index:
                yield server.node.raft.configuration
