"""When nodes fail, the counts follow, and no open connection has a gap."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.raft.settings import Settings
from quorate.replica.settings import SessionLimits, SnapshotSettings

SILENCE = 2 * Settings().election_timeout_us + SECOND // 4


def subscribers(cluster, call, channel="news"):
    return call(cluster.leader.connect(), "PUBSUB", "NUMSUB", channel)[0][1]


def test_subscription_outlasts_a_change_of_the_leader(cluster, call, subscribe):
    old = cluster.leader
    client, _ = subscribe(cluster.followers[0]), subscribe(old)
    call(old.connect(), "PUBLISH", "news", "before")
    cluster.crash(old)
    leader = cluster.run_until_led()
    cluster.run(SILENCE)
    assert call(leader.connect(), "PUBLISH", "news", "after") == [1]
    cluster.run(SECOND // 4)
    assert [each[2] for each in client.take_replies()] == [b"before", b"after"]


def test_restarted_node_drops_its_rows_and_delivers_nothing_again(cluster, call, subscribe):
    follower = cluster.followers[0]
    subscribe(follower), subscribe(follower, b"old")
    call(cluster.leader.connect(), "PUBLISH", "news", "replayed")
    cluster.reboot(follower)
    client = follower.connect()
    client.send("SUBSCRIBE", "news")
    cluster.run(SECOND // 2)
    assert client.take_replies() == [[b"subscribe", b"news", 1]]
    assert call(cluster.leader.connect(), "PUBSUB", "CHANNELS") == [[b"news"]]
    cluster.reboot(follower)
    cluster.run(SECOND // 2)
    assert subscribers(cluster, call) == 0


def test_node_that_was_silent_closes_the_subscribers_that_were_dropped(cluster, call, subscribe):
    follower = cluster.followers[0]
    client = subscribe(follower)
    cluster.isolate(follower.id)
    cluster.run(SILENCE)
    assert call(cluster.leader.connect(), "PUBLISH", "news", "missed") == [0]
    assert not client.is_closed
    cluster.heal()
    cluster.run(SECOND // 2)
    assert client.is_closed
    assert not client.take()
    subscribe(follower)
    assert subscribers(cluster, call) == 1


def test_node_without_a_majority_closes_subscribers_and_refuses_new_ones(cluster, call, subscribe):
    follower = cluster.followers[0]
    client, waiting = subscribe(follower), follower.connect()
    cluster.isolate(follower.id)
    waiting.send("SUBSCRIBE", "news")
    cluster.run(6 * SECOND)
    late = follower.connect()
    assert "NOTEXECUTED" in str(call(late, "SUBSCRIBE", "news"))
    assert "NOTEXECUTED" in str(waiting.take_replies())
    assert all(each.is_closed for each in (client, waiting, late))
    cluster.heal()
    cluster.run(SECOND)
    assert subscribers(cluster, call) == 0


@pytest.mark.long
def test_node_that_skips_entries_with_a_snapshot_closes_its_subscribers():
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=8 * 1024))
    publisher = cluster.run_until_led().connect()
    follower = cluster.followers[0]
    client = follower.connect()
    client.send("SUBSCRIBE", "news")
    cluster.run(SECOND // 4)
    assert client.take()
    cluster.isolate(follower.id)
    for _ in range(60):
        publisher.send("PUBLISH", "news", bytes(1000))
        cluster.run(1000)
    assert publisher.take_replies() == [1] * 60
    cluster.heal()
    cluster.run(2 * SECOND)
    assert client.is_closed
    assert any("with a snapshot" in line for line in follower.audit)
    publisher.send("PUBLISH", "news", "m")
    cluster.settle()
    assert publisher.take_replies() == [0]


def test_node_that_stops_or_is_quarantined_gives_up_its_subscribers(cluster, call, subscribe):
    stopping, quarantined = cluster.followers
    clients = subscribe(stopping), subscribe(quarantined)
    stopping.node.leave()
    quarantined.node.quarantine("it differs", cluster.now)
    cluster.run(SECOND // 4)
    assert all(client.is_closed for client in clients)
    assert subscribers(cluster, call) == 0


def test_rows_are_dropped_although_the_session_for_that_has_expired():
    """The write that dropped them ended as `UNKNOWN`, and the node did not write again."""
    cluster = Cluster(session_limits=SessionLimits(ttl_ms=1_000))
    other = cluster.run_until_led().connect()
    follower = cluster.followers[0]
    follower.connect().send("BLPOP", "jobs", 0)  # its attempt opens that session
    other.send("RPUSH", "jobs", "job")
    subscriber = follower.connect()
    subscriber.send("SUBSCRIBE", "news")
    for _ in range(6):
        follower.connect().send("INCR", "n")
        cluster.run(SECOND // 4)
    follower.node.quarantine("it differs", cluster.now)
    cluster.run(SECOND // 4)
    assert subscriber.is_closed
    asker = cluster.leader.connect()
    asker.send("PUBSUB", "CHANNELS")
    cluster.settle()
    assert asker.take_replies() == [[]]


def test_rows_of_a_removed_node_are_dropped(cluster, call, subscribe):
    follower = cluster.followers[0]
    subscribe(follower)
    cluster.isolate(follower.id)
    call(cluster.leader.connect(), "QUORATE.MEMBER", "REMOVE", follower.id)
    cluster.run(SECOND // 4)
    assert subscribers(cluster, call) == 0
