"""3. etcd-io/etcd#15247 and #13527: a leader whose fsync does not end.

A leader waited for its disk, and everything else in its process waited too. So it did not notice
that it had lost its leadership, and there were two leaders (#13527). When the disk continued, it
revoked all leases, though their owners had kept them alive at the next leader (#15247).

Here a sync that takes long runs in a thread, and the leader keeps leading: the other two disks are
a majority. Only the first slow sync stalls the event loop, and so the whole node. Then another
leader is elected, and the old one steps down before it handles anything that arrived meanwhile.
Sessions expire by cluster time, which no single server determines.
"""

import pytest
from tests.simulated_clusters.cluster import MS, SECOND, TIMEOUT, settings, started, term_of

from quorate.replica.settings import SessionLimits

pytestmark = pytest.mark.long

STALL = 10 * SECOND
SETTINGS = settings(sessions=SessionLimits(ttl_ms=3_000, protected_ms=100))
"""Unused sessions expire during the stall."""


def use_session(cluster, servers, duration_us):
    """Appends in a session ten times a second, at one server after another."""
    session = cluster.call(servers[0], "QUORATE.SESSION")
    assert isinstance(session, int), session
    clients = [cluster.client(server) for server in servers]
    calls = []
    for number in range(1, duration_us // (100 * MS) + 1):
        client = clients[number % len(clients)]
        calls.append(client.send("ONCE", session, number, number - 1, "APPEND", "k", "x"))
        cluster.run(100 * MS)
    return calls


def check_exactly_once(cluster, calls, *, within_us):
    """Checks that each append took effect once, in order, and in time."""
    cluster.wait_for_replies(calls)
    assert [call.reply for call in calls] == list(range(1, len(calls) + 1))
    assert max(call.ended - call.begun for call in calls) < within_us
    cluster.wait_for_agreement()


def test_stalled_disk_deposes_no_leader():
    cluster = started(settings=SETTINGS)
    leader = cluster.leader
    term = term_of(leader)
    leader.disk.stall(STALL)
    calls = use_session(cluster, list(cluster.servers.values()), STALL + SECOND)
    assert (cluster.leader, term_of(leader)) == (leader, term)
    check_exactly_once(cluster, calls, within_us=20 * MS)


def test_stalled_process_loses_leadership():
    cluster = started(settings=SETTINGS)
    leader = cluster.leader
    term = term_of(leader)
    leader.disk.stall(STALL)
    leader.pause(STALL)
    calls = use_session(cluster, cluster.followers, STALL + SECOND)
    assert cluster.leader is not leader
    assert cluster.leaders == [cluster.leader], "the old leader still believes that it leads"
    assert term_of(leader) > term
    check_exactly_once(cluster, calls, within_us=3 * TIMEOUT)


@pytest.mark.parametrize("is_paused", [False, True])
def test_isolated_stalled_leader_serves_nothing(is_paused):
    """#13527: the machine had lost its volume and its network."""
    cluster = started(settings=SETTINGS)
    old, others = cluster.leader, cluster.followers
    assert cluster.call(old, "SET", "other", "before") == b"OK"
    cluster.network.cut(cluster.links_of(old))
    old.disk.stall(STALL)
    if is_paused:
        old.pause(STALL)
    write = cluster.client(old).send("APPEND", "other", "!")
    cluster.wait_for_leader(*others)
    assert cluster.call(cluster.leader, "SET", "other", "after") == b"OK"
    read = cluster.client(old).send("GET", "other")
    cluster.run(TIMEOUT)
    message = "the old leader still believes that it leads"
    assert is_paused or cluster.leaders == [cluster.leader], message
    calls = use_session(cluster, others, STALL)
    assert read.reply != b"before"
    assert cluster.leaders == [cluster.leader], message
    cluster.network.heal()
    cluster.wait_for_replies([read, write])
    assert read.reply != b"before"
    check_exactly_once(cluster, calls, within_us=3 * TIMEOUT)
    is_executed = cluster.call(old, "GET", "other") == b"after!"
    assert not is_executed or write.reply == len(b"after!")
