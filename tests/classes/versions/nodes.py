"""A cluster in memory on which each node may run another release of a class."""

import msgspec
from tests.classes.versions.releases import host_of
from tests.node.memory_cluster import SECOND, Cluster

from quorate.embedded.services import class_service
from quorate.node.features.local_calls import CallEnding, LocalCall
from quorate.replica.settings import NEVER, SnapshotSettings
from quorate.wire.announcement import COMPARISON


class ClassCluster(Cluster):
    """Takes snapshots only on request, and keeps no log behind them.

    Args:
        cls: the class of all nodes.
        others: the nodes that begin with another release, by id.
    """

    def __init__(self, cls, *, others=None, compare_period_s=0, size=3):
        self.hosts = {node: host_of((others or {}).get(node, cls)) for node in range(1, size + 1)}
        super().__init__(
            size,
            service=class_service(self.hosts[1]),
            features=(COMPARISON,),
            snapshots=SnapshotSettings(max_raft_state=NEVER),
        )
        self.node_settings = msgspec.structs.replace(
            self.node_settings, compare_period_s=compare_period_s
        )
        for server in self.up:
            self.service = class_service(self.hosts[server.id])
            self.reboot(server)
        self.lead()

    def lead(self):
        """Returns the leader, after the nodes have had the time to raise the version."""
        self.run_until_led()
        self.run(SECOND // 5)
        return self.run_until_led()

    def install(self, node, cls):
        """Restarts a node with a release of the class."""
        self.hosts[node] = host_of(cls)
        self.service = class_service(self.hosts[node])
        self.reboot(self[node])
        self.lead()

    def begin(self, node, name, *args):
        host = self.hosts[node]
        prepared = host.prepare(getattr(host.definition.cls, name), args, {})
        is_command = host.definition.methods[name].is_command
        call = LocalCall(command=prepared.data) if is_command else LocalCall(query=prepared)
        self[node].node.local.add(call)
        self[node].schedule_turn()
        return call

    def call(self, node, name, *args):
        call = self.begin(node, name, *args)
        self.run(SECOND // 5)
        assert call.ending is CallEnding.ANSWERED
        return self.hosts[node].result_of(call.result)

    def take_snapshots(self, *nodes):
        for node in nodes:
            self[node].node.replica.request_snapshot()
            self[node].schedule_turn()
        self.settle()

    def compare(self):
        """Runs a round of comparison, and returns the different digests."""
        self.lead().node.comparer.begin_round(self.now)
        self.run(SECOND)
        return {server.node.status().comparison.digest for server in self.up}

    def instance(self, node):
        return self[node].node.state.machine.instance

    @property
    def versions(self):
        return [server.node.status().machine.version for server in self.up]

    def findings(self, node):
        self[node].node.status()
        self.run(4 * SECOND)
        return {each.name: each for each in self[node].node.status().findings}
