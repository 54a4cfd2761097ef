"""A change of members before the first commit of a term can split the cluster.

Ongaro, "bug in single-server membership changes", 2015, in a cluster of four:

1. Server 1 leads term 1, appends "without 4" to its own log and is cut off. From then on its
   majority is two of 1, 2 and 3.
2. Server 2 is elected in term 2 by 3 and 4, which do not know that entry, and appends "without 3".
   Its majority is two of 1, 2 and 4.
3. With 4, it commits that entry, and then a write.
4. Server 1 is connected again, to 3 alone, which has neither entry. It gets the vote of 3: these
   are two of three, and its log is longer.
"""

import pytest
from tests.planted_bugs.plants import membership_plants
from tests.raft.cluster import RaftCluster

from quorate.raft.configuration import ChangeRefusal, NodeId
from quorate.raft.entry import Entry
from quorate.raft.messages import AppendEntries
from quorate.raft.settings import Settings

pytestmark = pytest.mark.interpreted

PRODUCTION = Settings()
TIMEOUT = PRODUCTION.election_timeout_us
HEARTBEAT = PRODUCTION.heartbeat_interval_us


def run_script(cluster):
    """Runs the four steps; returns the entry of the change in step 2, or why it was refused."""
    cluster.elect(1)
    cluster.run(HEARTBEAT)
    configuration = cluster[1].raft.configuration
    cluster.isolate(1)
    assert isinstance(cluster.change(1, configuration.without(NodeId(4))), Entry)
    cluster.drop()

    cluster.advance(2 * TIMEOUT)
    cluster.time_out(2)
    while cluster[2].raft.role_name == "follower":
        cluster.time_out(2)
    cluster.deliver(lambda packet: not isinstance(packet.message, AppendEntries))
    assert cluster[2].raft.is_leader
    cluster.drop()
    change = cluster.change(2, configuration.without(NodeId(3)))

    cluster.isolate(2, 4)
    cluster.cut -= {(1, 3), (3, 1)}
    cluster[2].propose(b"acknowledged")
    for _ in range(3):
        cluster.run(HEARTBEAT)
    for _ in range(6):
        cluster.run(TIMEOUT)
    return change


def has_committed_write(cluster, node):
    return b"acknowledged" in [entry.data for entry in cluster[node].committed]


def test_early_change_makes_two_majorities():
    with pytest.MonkeyPatch.context() as patches:
        membership_plants.change_before_first_commit(patches)
        cluster = RaftCluster(4, settings=PRODUCTION)
        assert isinstance(run_script(cluster), Entry)
        assert has_committed_write(cluster, 2)
        assert cluster[1].raft.is_leader
        committed = zip(cluster[1].committed, cluster[2].committed, strict=False)
        assert any(one != other for one, other in committed), "two committed entries differ"


def test_early_change_is_refused():
    cluster = RaftCluster(4, settings=PRODUCTION)
    assert run_script(cluster) is ChangeRefusal.TERM_NOT_COMMITTED
    assert not has_committed_write(cluster, 2), "two of four are no majority"
