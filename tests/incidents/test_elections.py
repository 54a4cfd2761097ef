"""Servers that are cut off in part or for a while, and what they do to the leader."""

import pytest
from tests.simulated_clusters.cluster import SECOND, TIMEOUT, settings, started, term_of, value_at

from quorate.protocol.replies import ErrorReply
from quorate.raft.settings import Settings
from quorate.simulator.machines.network import links_between

pytestmark = pytest.mark.long

AWAY = 20 * TIMEOUT


def check_writes(cluster, *servers):
    """Checks that each of these servers acknowledges a write within a second."""
    for server in servers:
        reply = cluster.call(server, "APPEND", "k", "x", within_us=SECOND)
        assert isinstance(reply, int), reply


# ---------------------------------------------------------------------- 1: a leader is deposed


def rejoin(raft):
    cluster = started(settings=settings(raft=raft))
    leader, (absent, other) = cluster.leader, cluster.followers
    term = term_of(leader)
    cluster.network.cut(cluster.links_of(absent))
    for _ in range(AWAY // TIMEOUT):
        check_writes(cluster, leader, other)
        cluster.run(TIMEOUT)
    cluster.network.heal()
    for _ in range(10):
        cluster.run(TIMEOUT // 4)
        check_writes(cluster, *cluster.servers.values())
    assert cluster.leader is leader, "it was deposed"
    assert [term_of(server) for server in cluster.up] == [term] * 3
    cluster.wait_for_agreement()


def test_rejoining_node_deposes_no_leader():
    """1a. hashicorp/raft, pull request 530, and etcd-io/etcd#9241 ("Handling election storms").

    A node that was cut off stood for election again and again, and raised its term each time. When
    it was connected again, the healthy leader saw the greater term and stepped down; with an
    unstable link, this happened repeatedly.

    Here the node asks first (PreVote), gets no answer, and does not raise its term. When it is
    back, term and leader are the same, and no write waits for an election.
    """
    rejoin(Settings())


def cut_one_link(raft):
    cluster = started(settings=settings(raft=raft))
    leader, (one, other) = cluster.leader, cluster.followers
    term = term_of(leader)
    cluster.network.cut(links_between({leader.id}, {one.id}))
    for _ in range(AWAY // TIMEOUT):
        check_writes(cluster, leader, other)
        cluster.run(TIMEOUT)
    # The follower cannot learn the outcome of a write. It must report that in time, and the write
    # may be executed once at most.
    reply = cluster.call(one, "APPEND", "lonely", "x")
    assert isinstance(reply, ErrorReply)
    assert reply.code in ("UNKNOWN", "NOTEXECUTED")
    assert cluster.leader is leader, "it was deposed"
    assert term_of(leader) == term
    cluster.network.heal()
    cluster.run(2 * TIMEOUT)
    check_writes(cluster, *cluster.servers.values())
    cluster.wait_for_agreement()
    assert value_at(one, b"lonely") in ((None,) if reply.code == "NOTEXECUTED" else (None, b"x"))


def test_one_failed_link_deposes_no_leader():
    """1b. Cloudflare, 2020-11-02: https://blog.cloudflare.com/a-byzantine-failure-in-the-real-world

    A switch failed in part, so that one of three etcd nodes did not reach the leader, while both
    reached the third. That node stood for election again and again, and the cluster was left
    without a leader that could write; a cascade of failovers followed.

    Here the third node hears the leader and refuses its vote. Leader and term stay; clients of the
    leader and of the third node notice nothing, and clients of the other one get an error in time.
    """
    cut_one_link(Settings())


def cut_off_in_part(raft):
    cluster = started(5, settings=settings(raft=raft))
    three = cluster.leader
    one, two, four, five = cluster.followers
    cluster.network.cut(links_between({four.id}, {one.id, three.id, five.id}))
    cluster.network.cut(links_between({five.id}, {one.id, two.id}))
    term = term_of(three)
    for _ in range(AWAY // TIMEOUT):
        check_writes(cluster, one, two, three, five)
        cluster.run(TIMEOUT)
    assert (cluster.leader, term_of(three)) == (three, term), "it was deposed"
    cluster.network.heal()
    cluster.run(2 * TIMEOUT)
    assert (cluster.leader, term_of(three)) == (three, term), "it was deposed"
    check_writes(cluster, *cluster.up)
    cluster.wait_for_agreement()


def test_nodes_with_one_link_depose_no_leader():
    """1c. "Raft does not Guarantee Liveness in the face of Network Faults", on that incident:
    https://decentralizedthoughts.github.io/2020-12-12-raft-liveness-full-omission/

    Of five servers, 1, 2 and 3 reach each other, 4 reaches only 2, and 5 reaches only 3. Whichever
    server leads, 4 or 5 does not hear it, raises the term and so deposes it: no leader stays.

    Here the present leader stays.
    """
    cut_off_in_part(Settings())


def connect_only_one(raft, *, seed=1):
    cluster = started(5, settings=settings(raft=raft), seed=seed)
    middle, *others = cluster.followers
    around = [cluster.leader, *others]
    for server in around:
        rest = {other.id for other in around if other.id > server.id}
        cluster.network.cut(links_between({server.id}, rest))
    cluster.wait_for_leader(middle, within_us=10 * TIMEOUT)
    assert cluster.leaders == [middle], "the former leader still believes that it leads"
    term = term_of(middle)
    check_writes(cluster, *cluster.up)
    cluster.run(AWAY)
    assert (cluster.leader, term_of(middle)) == (middle, term)
    cluster.network.heal()
    cluster.run(2 * TIMEOUT)
    assert (cluster.leader, term_of(middle)) == (middle, term)
    check_writes(cluster, *cluster.up)
    cluster.wait_for_agreement()


@pytest.mark.parametrize("seed", range(3))
def test_only_connected_node_is_elected(seed):
    """1d. The opposite case: all links fail except those of one follower. If the leader went on
    without a majority, or followers stayed loyal to it, the cluster would not serve, although one
    node reaches all others.

    Here the leader steps down (CheckQuorum), and the connected node is elected.
    """
    connect_only_one(Settings(), seed=seed)


# ---------------------------------------------------------------------- 2: a lower term


@pytest.mark.parametrize("seed", range(3))
def test_node_of_lower_term_catches_up(seed):
    """2. etcd-io/etcd#8243 ("Node with smaller term can get stuck in election when PreVote is
    true").

    C is cut off in term 1, while A and B go through several elections. Then C is connected again,
    and at the same moment the leader, B, dies. A ignored C's requests because of their old term,
    and C did not learn the new term from A's, because a pre-vote changes no term: neither was ever
    elected.

    Here the answer to a request of an old term contains the new one, so C learns it and votes for
    A. (The opposite case, an old term with a longer log, is etcd-io/etcd#8501. Both are also tested
    with Raft cores alone, in `tests/raft/test_dissertation.py`.)
    """
    cluster = started(seed=seed)
    absent = cluster.followers[0]
    old_term = term_of(absent)
    cluster.network.cut(cluster.links_of(absent))
    for _ in range(3):
        leader = cluster.leader
        leader.kill(power=False)
        cluster.run(TIMEOUT)
        leader.start()
        cluster.wait_for_leader()
        check_writes(cluster, cluster.leader)
    assert term_of(absent) == old_term < term_of(cluster.leader) - 1
    survivor = next(server for server in cluster.followers if server is not absent)
    cluster.wait_for_agreement(absent)
    cluster.leader.kill(power=False)
    cluster.network.heal()
    cluster.wait_for_leader(survivor, within_us=10 * TIMEOUT)
    check_writes(cluster, absent, survivor)
    cluster.wait_for_agreement()
