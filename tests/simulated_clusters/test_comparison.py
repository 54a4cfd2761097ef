"""In each simulated run the nodes compare their replicas, and any alarm of theirs is a failure."""

import pytest

from quorate.kv.formats import short_writes
from quorate.replica.replica import Replica
from quorate.simulator.checks.invariants import Invariants
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import InvariantError
from quorate.verification.swarm.world import World

pytestmark = pytest.mark.long

OPTIONS = RunOptions(seed=1, seconds=4, tempo=6)


def test_replicas_are_compared():
    world = World(OPTIONS)
    assert world.run().happened["comparisons begun"] > 0
    statuses = [node.status() for node in world.nodes.values()]
    # A minority may have been down until just before the end.
    assert 2 * sum(status.comparison.replies_index > 0 for status in statuses) > len(statuses)


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("key", "alarm"), [(b"unused", "its contents at index"), (b"key-0", "its replies to entry")]
)
def test_the_nodes_find_a_planted_divergence(monkeypatch, key, alarm):
    take_reports = Replica.take_reports

    def change_a_value_on_node_1(self, now):
        if self.raft.me == 1 and not self.tasks.is_busy and self.state.last_applied > 3:
            self.state.machine.apply(short_writes.encode_command([b"SET", key, b"wrong"]))
        return take_reports(self, now)

    monkeypatch.setattr(Replica, "take_reports", change_a_value_on_node_1)
    monkeypatch.setattr(Invariants, "check_state", lambda *_: None)  # it would be the first
    with pytest.raises(InvariantError, match=f"reports that {alarm}"):
        World(OPTIONS).run()
