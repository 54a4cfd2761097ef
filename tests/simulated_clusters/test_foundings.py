"""The founding rule, in simulated clusters: scripted step by step, or drawn."""

import pytest

from quorate.node.settings import NodeSettings
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import links_between
from quorate.simulator.settings import ServerSettings
from quorate.verification.swarm.foundings import agree_in_advance, simulate_foundings

SETTINGS = ServerSettings(node=NodeSettings(), sync_us=200, slow_sync=0.0, segment_size=16_384)


class Founders(SimulatedCluster):
    """Three servers that keep the command that founds their cluster. None runs yet."""

    def __init__(self):
        super().__init__(settings=SETTINGS, handshakes=True)

    def found_without_node_3(self):
        """Completes a founding that release 0.7.0 began with nodes 1 and 2."""
        agree_in_advance([self.servers[1], self.servers[2]])
        self.start_some(1, 2, then_s=3)

    def start_some(self, *nodes, then_s):
        for node in nodes:
            self.servers[node].start()
        self.wait(then_s)

    def wait(self, seconds):
        self.scheduler.run_until(self.scheduler.now + round(seconds * 1e6), lambda: None)

    def kill(self, *nodes):
        for node in nodes:
            self.servers[node].kill(power=False)

    def wipe(self, *nodes):
        for node in nodes:
            self.servers[node].lose_disk(founds_again=True)

    def status(self, node):
        return self.servers[node].node.status()

    def identities(self, *nodes):
        return {self.status(node).cluster_identity for node in nodes}

    @property
    def rafts(self):
        return {node: each.node.raft for node, each in self.servers.items() if each.node}

    @property
    def has_leader(self):
        return any(raft.is_leader for raft in self.rafts.values())

    def kill_first_leader(self):
        """Waits for a leader, and kills it when its first entry is on its own disk alone."""
        while not self.has_leader:
            self.wait(0.000_05)  # less than a message takes
        (leader,) = (node for node, raft in self.rafts.items() if raft.is_leader)
        self.network.cut(links_between({leader}, set(self.servers) - {leader}))
        self.wait(0.1)
        self.kill(leader)
        self.network.heal()
        assert not any(raft.last_index for raft in self.rafts.values())
        return leader

    def agree_and_cut_off_node_3(self):
        """Lets all agree to a founding, of which only nodes 1 and 2 get entries."""
        self.start_some(1, 2, 3, then_s=0.2)
        assert self.servers[3].node.founding.origin.identity
        self.network.cut(links_between({3}, {1, 2}))
        self.wait(3)
        assert self.status(1).commit_index > 0 == self.status(3).last_index


def test_all_members_found_at_once_and_keep_the_identity():
    cluster = Founders()
    cluster.start_some(1, 2, 3, then_s=2)
    (identity,) = cluster.identities(1, 2, 3)
    assert len(identity) == 32
    cluster.kill(1, 2, 3)
    cluster.start_some(1, then_s=0)
    assert cluster.identities(1) == {identity}


@pytest.mark.long
def test_all_members_must_answer():
    cluster = Founders()
    cluster.start_some(1, 2, then_s=30)
    assert not cluster.has_leader
    cluster.start_some(3, then_s=2)
    assert cluster.has_leader


@pytest.mark.long
@pytest.mark.parametrize("lost", [(2,), (2, 3)])
def test_empty_nodes_wait_for_the_member_that_has_the_data(lost):
    """After 10 s, they founded a second cluster, which said that no key exists."""
    cluster = Founders()
    cluster.agree_and_cut_off_node_3()
    cluster.kill(1, 3)
    cluster.wipe(*lost)
    cluster.network.heal()
    cluster.start_some(2, 3, then_s=30)
    assert not cluster.has_leader


@pytest.mark.long
def test_an_empty_node_does_not_vote_for_a_founder_without_entries():
    """Node 3 led term 1 a second time, with the vote of node 2 that had lost its disk."""
    cluster = Founders()
    cluster.agree_and_cut_off_node_3()
    cluster.kill(1)
    cluster.wipe(2)
    cluster.network.heal()
    cluster.start_some(2, then_s=30)
    assert (cluster.status(2).term, cluster.status(3).term) == (0, 0)
    cluster.start_some(1, then_s=3)
    assert cluster.has_leader
    assert cluster.status(3).last_index == cluster.status(1).last_index


@pytest.mark.long
def test_a_founder_without_entries_votes_after_a_restart():
    cluster = Founders()
    cluster.agree_and_cut_off_node_3()
    cluster.kill(1, 2, 3)
    cluster.network.heal()
    cluster.start_some(1, 3, then_s=3)
    assert cluster.has_leader


@pytest.mark.long
def test_a_late_member_has_no_vote_before_a_leader_has_let_it_in():
    """It might replace a directory that has committed entries with node 1."""
    cluster = Founders()
    cluster.found_without_node_3()
    cluster.kill(1, 2)
    cluster.start_some(2, 3, then_s=15)
    assert not cluster.has_leader
    assert (cluster.status(2).abstains, cluster.status(3).abstains) == (False, True)
    cluster.start_some(1, then_s=3)
    assert cluster.status(3).last_index == cluster.status(1).last_index


@pytest.mark.long
def test_a_late_member_gets_no_entry_before_the_founders_have_committed_its_directory():
    """It acknowledged writes, and after the loss of its disk the other founder took the new one."""
    cluster = Founders()
    cluster.found_without_node_3()
    (follower,) = (node for node, raft in cluster.rafts.items() if not raft.is_leader)
    cluster.network.cut(links_between({follower}, {1, 2, 3} - {follower}))
    cluster.start_some(3, then_s=3)
    assert cluster.status(3).last_index == 0
    cluster.network.heal()
    cluster.wait(5)
    assert cluster.status(3).last_index == cluster.status(1).last_index


@pytest.mark.long
def test_a_late_member_replaces_the_leader_that_has_just_let_it_in():
    cluster = Founders()
    cluster.found_without_node_3()
    (leader,) = (node for node, raft in cluster.rafts.items() if raft.is_leader)
    other = 3 - leader
    cluster.network.cut(links_between({leader}, {3}))
    cluster.start_some(3, then_s=1)  # the other founder meets it while it is empty
    cluster.network.heal()
    while cluster.rafts[other].configuration_is_committed:
        cluster.wait(0.000_05)
    cluster.network.cut({(leader, other)})  # it never learns that the new list is committed
    while cluster.rafts[3].durable_index == 0:
        cluster.wait(0.000_05)
    cluster.kill(leader)
    cluster.wait(5)
    assert cluster.has_leader


@pytest.mark.long
def test_a_second_founding_never_mixes_with_the_first():
    cluster = Founders()
    cluster.agree_and_cut_off_node_3()
    first = cluster.status(1)
    cluster.kill(1, 3)
    cluster.wipe(2, 3)
    cluster.network.heal()
    agree_in_advance([cluster.servers[2], cluster.servers[3]])
    cluster.start_some(2, 3, then_s=3)
    assert cluster.has_leader
    cluster.start_some(1, then_s=3)
    assert cluster.status(1).cluster_identity == first.cluster_identity
    assert cluster.identities(2, 3).isdisjoint({first.cluster_identity, ""})
    assert (cluster.status(1).leader, cluster.status(1).last_index) == (None, first.last_index)
    assert cluster.servers[1].happened["servers refused"]


@pytest.mark.long
def test_an_empty_member_forgets_a_cluster_whose_disks_are_all_lost():
    """Node 3 refused the new directory of node 2 for ever, as one that was replaced."""
    cluster = Founders()
    cluster.found_without_node_3()
    cluster.kill(1, 2)
    cluster.start_some(2, 3, then_s=1)
    cluster.wipe(1, 2)
    cluster.start_some(1, 2, then_s=3)
    assert len(cluster.identities(1, 2, 3) - {""}) == 1
    assert cluster.status(3).last_index > 0


@pytest.mark.long
def test_a_new_directory_has_to_hear_all_members_itself():
    """Node 3 founded again with an old hello of node 1, and node 2 took its word for that."""
    cluster = Founders()
    cluster.start_some(1, 3, then_s=0.5)
    cluster.network.cut(links_between({3}, {1, 2}))
    cluster.start_some(2, then_s=2)
    cluster.kill(1)
    cluster.wipe(2)
    cluster.network.heal()
    cluster.start_some(2, then_s=30)
    assert not cluster.has_leader
    cluster.start_some(1, then_s=3)
    assert cluster.has_leader


@pytest.mark.long
def test_an_empty_node_returns_to_the_founding_that_needs_its_vote():
    """It stayed with the first member that had data, and no leader was elected ever."""
    cluster = Founders()
    agree_in_advance([cluster.servers[1], cluster.servers[2]])
    cluster.start_some(1, 2, then_s=0)
    first = cluster.kill_first_leader()
    cluster.kill(3 - first)
    agree_in_advance([cluster.servers[3 - first], cluster.servers[3]])
    cluster.start_some(3 - first, 3, then_s=0)
    second = cluster.kill_first_leader()
    cluster.wait(6)
    cluster.start_some(first, then_s=3)
    cluster.start_some(second, then_s=5)
    assert cluster.has_leader


@pytest.mark.long
def test_drawn_foundings():
    happened = simulate_foundings(seed=1, count=20)
    for event in ("disks lost before the first entry", "members cut off", "begun by a majority"):
        assert happened[f"foundings: {event}"]
