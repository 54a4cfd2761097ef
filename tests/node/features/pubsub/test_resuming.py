"""A subscriber resumes from its position on another node, or learns that it cannot."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.limits import NodeLimits
from quorate.replica.settings import SnapshotSettings

NEWS = ("SUBSCRIBE", "news")


def ask(cluster, client, *commands):
    for command in commands:
        client.send(*command)
    cluster.run(SECOND // 10)
    return client.take_replies()


def publish(cluster, *payloads, channel="news"):
    return ask(
        cluster, cluster.leader.connect(), *[("PUBLISH", channel, each) for each in payloads]
    )


def follow(cluster, server, *subscriptions):
    """Returns a new subscriber and the position of its last confirmation."""
    client = server.connect()
    return client, ask(cluster, client, ("QUORATE.FOLLOW",), *subscriptions)[-1][3]


def resuming(position, *subscriptions, count=0):
    return ("QUORATE.FOLLOW", position, count), *subscriptions, ("QUORATE.POSITION",)


def payloads(replies):
    return [each[-1] for each in replies if isinstance(each, list) and b"message" in each[0]]


def has_gap(cluster, server, position, *subscriptions, count=0):
    client = server.connect()
    last = ask(cluster, client, *resuming(position, *subscriptions, count=count))[-1]
    assert str(last).startswith("GAP") == client.is_closed
    return client.is_closed


@pytest.mark.long
@pytest.mark.parametrize("count", [0, 1, 4])
def test_replay_equals_what_a_connected_subscriber_got(cluster, count):
    ask(cluster, cluster.leader.connect(), ("CONFIG", "SET", "notify-keyspace-events", "K$"))
    topics = NEWS, ("PSUBSCRIBE", "n*", "*s", "__keyspace*"), ("SSUBSCRIBE", "news")
    stays, position = follow(cluster, cluster.followers[0], *topics)
    script = "redis.call('publish', 'news', 'a'); redis.call('publish', 'other', 'x')"
    writes = ("EVAL", script, 0), ("SPUBLISH", "news", "b"), ("SET", "k", "v")
    ask(cluster, cluster.leader.connect(), *writes, ("PUBLISH", "+switch-master", "forged"))
    expected = stays.take_replies()
    assert payloads(expected) == [b"a", b"a", b"a", b"b", b"set"]
    moved = cluster.followers[1].connect()
    *replies, last = ask(cluster, moved, *resuming(position, *topics, count=count))
    assert replies[:2] == [b"OK", [b"subscribe", b"news", 1]]
    assert replies[6:] == expected[count:]
    assert last[0] == b"position"


def test_messages_are_kept_while_no_node_counts_the_subscriber(cluster):
    client, position = follow(cluster, cluster.followers[0], NEWS)
    client.close()
    cluster.run(SECOND // 10)
    assert publish(cluster, "a", "b") == [0, 0]
    moved = cluster.leader.connect()
    assert payloads(ask(cluster, moved, *resuming(position, NEWS))) == [b"a", b"b"]
    assert publish(cluster, "c") == [1]
    assert payloads(moved.take_replies()) == [b"c"]


def test_position_lies_between_the_messages_of_one_entry(cluster):
    follow(cluster, cluster.leader, ("SUBSCRIBE", "other"))
    early, late = cluster.followers
    client = late.connect()
    client.send("QUORATE.FOLLOW")
    early.connect().send("PUBLISH", "news", "before")
    client.send(*NEWS)
    late.connect().send("PUBLISH", "news", "after")
    _, confirmation, *received = ask(cluster, client)
    assert b"after" in payloads(received)
    replayed = ask(cluster, early.connect(), *resuming(confirmation[3], NEWS))
    assert payloads(replayed) == payloads(received)


def test_restarted_node_refills_its_history_from_the_log(cluster):
    _, position = follow(cluster, cluster.leader, NEWS)
    publish(cluster, "a")
    server = cluster.followers[0]
    cluster.crash(server)
    publish(cluster, "b")
    cluster.restart(server)
    cluster.run(SECOND)
    assert payloads(ask(cluster, server.connect(), *resuming(position, NEWS))) == [b"a", b"b"]


def test_slow_reader_gets_everything_and_delays_nobody():
    cluster = Cluster(1, limits=NodeLimits(connection_push_bytes=20_000))
    server = cluster.run_until_led()
    client, position = follow(cluster, server, NEWS)
    client.close()
    sent = [b"%01000d" % number for number in range(100)]
    publish(cluster, *sent[:90])
    slow, quick = server.connect(), server.connect()
    ask(cluster, slow, *resuming(position, NEWS)[:-1])
    slow.stop_reading()
    slow.send("QUORATE.POSITION")
    received = ask(cluster, quick, *resuming(position, NEWS))
    publish(cluster, *sent[90:])
    cluster.run(4 * SECOND)
    assert payloads(received + quick.take_replies()) == sent
    slow.go_on_reading()
    cluster.run(SECOND)
    assert payloads(slow.take_replies()) == sent


def test_only_a_recent_position_of_this_log_can_be_resumed():
    cluster = Cluster(1, limits=NodeLimits(kept_message_bytes=1_000))
    server = cluster.run_until_led()
    client, old = follow(cluster, server, NEWS)
    assert not has_gap(cluster, server, old, NEWS)
    publish(cluster, *range(10), channel="other")
    [[_, recent]] = ask(cluster, client, ("QUORATE.POSITION",))
    assert has_gap(cluster, server, old, NEWS)
    assert not has_gap(cluster, server, recent, NEWS)
    assert has_gap(cluster, server, b"another" + recent, NEWS)
    assert has_gap(cluster, server, recent + b"0" * 12, NEWS)
    assert has_gap(cluster, server, recent, NEWS, count=1)


@pytest.mark.long
def test_node_that_installed_a_snapshot_reports_a_gap():
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=8 * 1024))
    _, position = follow(cluster, cluster.run_until_led(), NEWS)
    follower, publisher = cluster.followers[0], cluster.leader.connect()
    cluster.isolate(follower.id)
    for _ in range(60):
        publisher.send("PUBLISH", "news", bytes(1000))
        cluster.run(1000)
    cluster.heal()
    cluster.run(2 * SECOND)
    assert has_gap(cluster, follower, position, NEWS)
    assert not has_gap(cluster, cluster.leader, position, NEWS)


def test_resuming_needs_only_the_permission_to_subscribe(cluster):
    ask(
        cluster,
        cluster.leader.connect(),
        ("ACL", "SETUSER", "u", "on", "nopass", "+subscribe", "&news"),
    )
    _, position = follow(cluster, cluster.leader, NEWS, ("SUBSCRIBE", "secret"))
    publish(cluster, "a")
    publish(cluster, "b", channel="secret")
    commands = resuming(position, NEWS, ("SUBSCRIBE", "secret"))
    replies = ask(cluster, cluster.followers[0].connect(), ("AUTH", "u", "any"), *commands)
    assert str(replies[3]).startswith("NOPERM")
    assert payloads(replies) == [b"a"]


@pytest.mark.parametrize(("sizes", "patterns"), [([9_000], 9), ([10, 500, 19_900], 1)])
def test_replay_never_overflows_the_buffer(sizes, patterns):
    """Otherwise the subscriber would be closed, and would resume from the same position again."""
    cluster = Cluster(1, limits=NodeLimits(connection_push_bytes=20_000))
    server = cluster.run_until_led()
    subscribe = "PSUBSCRIBE", *["*" * (1 + number) for number in range(patterns)]
    client, position = follow(cluster, server, subscribe)
    client.close()
    publish(cluster, *map(bytes, sizes))
    replies = ask(cluster, server.connect(), *resuming(position, subscribe, count=patterns // 2))
    assert [*map(len, payloads(replies))] == (sizes * patterns)[patterns // 2 :]
