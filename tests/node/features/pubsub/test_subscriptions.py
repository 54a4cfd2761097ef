"""Subscribers in a healthy cluster: what they get, in which order, and what they may do."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.node.limits import NodeLimits
from quorate.node.responder import PUSHED_CONNECTIONS
from quorate.wire.announcement import Levels


def payloads(client):
    return [each[-1] for each in client.take_replies()]


def test_subscribers_of_all_nodes_get_one_order(cluster, call, subscribe):
    subscribers = [subscribe(server) for server in cluster.up]
    publishers = [server.connect() for server in cluster.up]
    for number in range(12):
        publishers[number % 3].send("PUBLISH", "news", number)
        cluster.collect()
    cluster.run(SECOND // 4)
    assert [each.take_replies() for each in publishers] == [[3] * 4] * 3
    first, *others = map(payloads, subscribers)
    assert sorted(map(int, first)) == list(range(12))
    assert others == [first, first]
    subscribers[0].close()
    cluster.settle()
    assert call(publishers[1], "PUBSUB", "NUMSUB", "news") == [[b"news", 2]]


def test_shard_channels_are_apart_from_channels(cluster, call, subscribe):
    client, publisher = subscribe(cluster.followers[0]), cluster.leader.connect()
    assert call(client, "SSUBSCRIBE", "news") == [[b"ssubscribe", b"news", 1]]
    assert call(publisher, "SPUBLISH", "news", "m") == [1]
    assert client.take_replies() == [[b"smessage", b"news", b"m"]]


def test_subscription_is_confirmed_only_when_its_own_node_has_applied_it(cluster, call):
    follower = cluster.followers[0]
    client = follower.connect()
    assert call(client, "SUBSCRIBE", "first")
    cluster.holds = lambda packet: packet.to == follower.id
    assert call(cluster.leader.connect(), "PUBLISH", "news", "early") == [0]
    assert not call(client, "SUBSCRIBE", "news")
    assert call(cluster.leader.connect(), "PUBLISH", "news", "late") == [1]
    cluster.release()
    cluster.run(SECOND // 4)
    assert client.take_replies() == [[b"subscribe", b"news", 2], [b"message", b"news", b"late"]]


def test_publish_does_not_overtake_subscriptions_that_its_node_has_received(cluster):
    """Django Channels subscribes twice, waits for no confirmation, and publishes at once."""
    follower = cluster.followers[0]
    client, publisher = follower.connect(), follower.connect()
    client.send("SUBSCRIBE", "member")
    follower.turn()
    client.send("SUBSCRIBE", "group")
    publisher.send("PUBLISH", "group", "m")
    cluster.run(SECOND // 4)
    assert publisher.take_replies() == [1]
    assert payloads(client) == [1, 2, b"m"]


def test_ping_is_answered_behind_all_earlier_messages(cluster, call, subscribe):
    follower = cluster.followers[0]
    client = subscribe(follower)
    cluster.holds = lambda packet: packet.to == follower.id
    call(cluster.leader.connect(), "PUBLISH", "news", "m")
    assert not call(client, "PING")
    cluster.release()
    assert client.take_replies() == [[b"message", b"news", b"m"], [b"pong", b""]]


def test_commands_around_a_subscription_take_effect_in_order(cluster):
    client = cluster.followers[0].connect()
    client.send_raw(b"PUBLISH a 1\r\nGET k\r\nSUBSCRIBE a\r\nUNSUBSCRIBE\r\nPUBLISH a 2\r\n")
    cluster.run(SECOND // 2)
    assert client.take_replies() == [0, None, [b"subscribe", b"a", 1], [b"unsubscribe", b"a", 0], 0]


def test_blocked_client_gets_messages_in_resp3(cluster, call):
    client, other = cluster.followers[0].connect(), cluster.leader.connect()
    call(client, "HELLO", 3)
    call(client, "SUBSCRIBE", "news")
    assert not call(client, "BLPOP", "jobs", 0)
    call(other, "PUBLISH", "news", "m")
    assert client.take() == b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nm\r\n"


def test_client_that_ends_its_input_still_gets_its_confirmation(cluster):
    client = cluster.leader.connect()
    client.send("SUBSCRIBE", "a")
    client.finish()
    cluster.settle()
    assert client.take_replies() == [[b"subscribe", b"a", 1]]
    assert client.is_closed


def test_many_changes_share_few_entries(cluster, call, subscribe):
    leader = cluster.leader
    pipeline = subscribe(leader, b"first")
    before = leader.node.raft.last_index
    clients = [leader.connect() for _ in range(200)]
    for client in clients:
        client.send("SUBSCRIBE", "news")
    pipeline.send_raw(b"".join(encode("SUBSCRIBE", number) for number in range(200)))
    cluster.settle()
    assert len(pipeline.take_replies()) == 200
    for client in (*clients, pipeline):
        client.close()
    cluster.settle()
    assert leader.node.raft.last_index - before <= 2
    assert call(leader.connect(), "PUBSUB", "CHANNELS") == [[]]


def test_one_turn_writes_to_a_part_of_the_subscribers():
    cluster = Cluster(1)
    server = cluster.run_until_led()
    clients = [server.connect() for _ in range(3 * PUSHED_CONNECTIONS)]
    for client in clients:
        client.send("SUBSCRIBE", "news")
    cluster.settle()
    assert all(client.take() for client in clients)
    server.connect().send("PUBLISH", "news", "m")
    served = []
    while cluster.collect():
        served.append(sum(bool(client.take()) for client in clients))
    assert sum(served) == len(clients)
    assert max(served) == PUSHED_CONNECTIONS


def test_subscriber_that_does_not_read_loses_its_connection_and_others_do_not():
    cluster = Cluster(1, limits=NodeLimits(connection_push_bytes=100_000))
    server = cluster.run_until_led()
    reader, stuck, publisher = server.connect(), server.connect("10.0.0.9:1"), server.connect()
    for client in (reader, stuck):
        client.send("SUBSCRIBE", "news")
    cluster.settle()
    stuck.stop_reading()
    for _ in range(13):
        publisher.send("PUBLISH", "news", bytes(10_000))
        cluster.settle()
    assert stuck.is_closed
    assert len(reader.take_replies()) == 1 + 13
    assert publisher.take_replies()[-1] == 1
    assert any("10.0.0.9:1: too far behind" in line for line in server.audit)
    publisher.send("INFO")
    cluster.settle()
    info = publisher.take().split()
    assert {b"client_output_buffer_limit_disconnections:1", b"pubsub_channels:1"} <= set(info)


def test_subscribers_are_closed_if_the_node_cannot_keep_up():
    cluster = Cluster(1, limits=NodeLimits(node_push_bytes=100_000))
    server = cluster.run_until_led()
    client = server.connect()
    client.send("SUBSCRIBE", "0", "1")
    cluster.settle()
    flood = "for n = 1, 1500 do redis.call('publish', n % 2, n) end"
    server.connect().send("EVAL", flood, 0)
    cluster.settle()
    assert client.is_closed
    received = payloads(client)[2:]
    assert received == [b"%d" % number for number in range(1, len(received) + 1)]
    assert any("faster than this node" in line for line in server.audit)


@pytest.mark.long
@pytest.mark.parametrize("is_named", [False, True])
def test_client_beyond_the_limit_of_the_table_is_closed(cluster, call, subscribe, is_named):
    admin = cluster.leader.connect()
    assert call(admin, "CONFIG", "SET", "maxmemory", "16mb") == [b"OK"]
    modest, greedy = subscribe(cluster.leader), cluster.leader.connect()
    if is_named:  # its memory is freed at once, although it has sent no farewell
        call(greedy, "QUORATE.FOLLOW")
        assert call(greedy, "QUORATE.SUBSCRIBER", "greedy", 0) == [b"OK"]
    *confirmed, error = call(greedy, "SUBSCRIBE", *[b"%d" % n + bytes(100_000) for n in range(22)])
    assert len(confirmed) == (15 if is_named else 21)  # the last one in the reserve
    assert "exceed maximum allowed memory" in str(error)
    assert greedy.is_closed
    assert not modest.is_closed
    assert call(admin, "PUBSUB", "CHANNELS") == [[b"news"]]


@pytest.mark.long
def test_client_that_fills_the_table_gives_way_to_one_of_another_node(cluster, call, subscribe):
    assert call(cluster.leader.connect(), "CONFIG", "SET", "maxmemory", "16mb") == [b"OK"]
    modest, greedy = subscribe(cluster.leader), cluster.leader.connect()
    call(greedy, "SUBSCRIBE", *[b"%d" % n + bytes(104_500) for n in range(20)])
    assert not greedy.is_closed
    newcomer = subscribe(cluster.followers[0], bytes(5_000))
    assert "exceed maximum allowed memory" in str(*greedy.take_replies())
    assert [each.is_closed for each in (greedy, modest, newcomer)] == [True, False, False]


def test_flood_of_subscriptions_leaves_the_reserve_to_others(cluster, call):
    assert call(cluster.leader.connect(), "CONFIG", "SET", "maxmemory", "16mb") == [b"OK"]
    greedy, modest, channel = (
        cluster.followers[0].connect(),
        cluster.followers[0].connect(),
        bytes(30_000),
    )
    greedy.send("SUBSCRIBE", *[b"%d" % n + channel for n in range(120)])
    cluster.collect()
    assert call(modest, "SUBSCRIBE", channel) == [[b"subscribe", channel, 1]]
    assert (greedy.is_closed, modest.is_closed) == (True, False)


def test_subscribers_are_listed_and_killed_by_their_type(cluster, call, subscribe):
    subscriber, admin = subscribe(cluster.leader), cluster.leader.connect()
    call(subscriber, "PSUBSCRIBE", "a*", "b*")
    (line,) = call(admin, "CLIENT", "LIST", "TYPE", "pubsub")[0].splitlines()
    assert b" flags=P db=0 sub=1 psub=2 ssub=0 " in line
    assert call(admin, "CLIENT", "KILL", "TYPE", "normal") == [0]
    assert call(admin, "CLIENT", "KILL", "TYPE", "pubsub") == [1]
    assert subscriber.is_closed


def test_transaction_refuses_a_subscription(cluster, call):
    client = cluster.leader.connect()
    call(client, "MULTI")
    assert "not allowed inside a transaction" in str(call(client, "SUBSCRIBE", "a"))
    assert "EXECABORT" in str(call(client, "EXEC"))


def test_repeated_publish_of_a_session_is_delivered_once(cluster, call, subscribe):
    subscriber, client = subscribe(cluster.leader), cluster.leader.connect()
    (session,) = call(client, "QUORATE.SESSION")
    for _ in range(2):
        assert call(client, "ONCE", session, 1, 0, "PUBLISH", "news", "m") == [1]
    assert payloads(subscriber) == [b"m"]


def test_subscriber_that_loses_a_permission_is_closed(cluster, call):
    admin = cluster.leader.connect()
    call(admin, "ACL", "SETUSER", "u", "on", "nopass", "+@all", "~*", "&a", "&b*")
    keeps, loses = clients = [cluster.followers[0].connect() for _ in range(2)]
    for client in clients:
        call(client, "AUTH", "u", "any")
    assert "access a channel" in str(call(keeps, "PUBLISH", "c", "m"))
    assert "access a channel" in str(call(keeps, "PSUBSCRIBE", "bb*"))
    log = call(keeps, "ACL", "LOG")[0]
    assert [(each[3], each[7]) for each in log] == [(b"channel", b"bb*"), (b"channel", b"c")]
    assert call(admin, "ACL", "DRYRUN", "u", "SUBSCRIBE", "a", "c") == [
        b"User u has no permissions to access the 'c' channel"
    ]
    assert call(keeps, "SUBSCRIBE", "a")
    assert call(loses, "PSUBSCRIBE", "b*")
    admin.send("ACL", "SETUSER", "u", "resetchannels", "&a")
    admin.send("PUBLISH", "b", "secret")
    cluster.run(SECOND // 4)
    assert (keeps.is_closed, loses.is_closed) == (False, True)
    assert not loses.take()


@pytest.mark.parametrize("levels", [Levels(1, 6)])
def test_level_6_refuses_as_before_and_writes_nothing(cluster, call):
    client, index = cluster.leader.connect(), cluster.leader.node.raft.last_index
    assert "unknown command 'SUBSCRIBE'" in str(call(client, "SUBSCRIBE", "+switch-master"))
    assert call(client, "PING") == [b"PONG"]
    assert cluster.leader.node.raft.last_index == index
