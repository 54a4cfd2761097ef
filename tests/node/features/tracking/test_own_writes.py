"""On a follower, a reply overtook its invalidation, so a cache missed its own write."""

import pytest
from tests.node.features.tracking.caller import (
    Caller,
    forwards_later_write,
    hold_commits,
    hold_commits_from,
    invalidations,
    tracking,
)
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.features.tracking.outbox import PUSHES_AT_A_TIME
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.limits import NodeLimits

CHANGED = invalidations(b"k")


def record_sends(server):
    """Returns a list that gets the connection and the bytes of each `send` of a node."""
    sent = []
    for client in server.clients.values():
        client.send_to_client = lambda data, number=client.id: sent.append((number, data))
    return sent


@pytest.mark.parametrize(
    ("options", "reads"),
    [("", ["GET k"]), ("BCAST", []), ("OPTIN", ["CLIENT CACHING YES", "MULTI", "GET k", "EXEC"])],
)
def test_reply_waits_until_the_follower_has_applied_the_write(cluster, options, reads):
    client = tracking(cluster, options)
    client.send(*reads)
    hold_commits(cluster, client.server)
    assert client.send("INCR k") == []
    sent = record_sends(client.server)
    cluster.release()
    client.send()
    assert sent == [(client.id, b":1\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n")]


@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize("kind", ["plain", "script", "transaction", "pop", "session", "flush"])
@pytest.mark.long
def test_other_connections_get_the_invalidation_before_the_reply(cluster, kind, is_leader):
    server = cluster.leader if is_leader else cluster.followers[0]
    writer, target = Caller(cluster, server), Caller(cluster, server)
    target.send("SUBSCRIBE __redis__:invalidate")
    redirect = f"CLIENT TRACKING ON REDIRECT {target.id}"
    session, *_ = writer.send("QUORATE.SESSION", "RPUSH k a", redirect, "LLEN k")
    neighbour = tracking(cluster, "BCAST", server)
    writes = {
        "plain": ["DEL k"],
        "script": [("EVAL", "redis.call('DEL', 'k')", 0)],
        "transaction": ["MULTI", "DEL k", "EXEC"],
        "pop": ["BLPOP k 0"],
        "session": [("ONCE", session, 1, 0, "DEL", "k")],
        "flush": ["FLUSHALL"],
    }
    sent = record_sends(server)
    writer.send(*writes[kind])
    *first, last = (connection for connection, _ in sent)
    assert (set(first), last) == ({target.id, neighbour.id}, writer.id)


def test_invalidation_does_not_wait_for_a_later_write_of_its_connection(cluster):
    """The goroutines of rueidis share a connection."""
    client = tracking(cluster)
    client.send("GET k")
    cluster.holds = forwards_later_write
    assert client.send("INCR k", "EXISTS x", "INCR later") == [1, *CHANGED]
    cluster.release()
    assert client.send() == [0, *CHANGED, 1, *CHANGED]


def test_first_reply_of_a_pipeline_follows_the_invalidation_of_another_connection(cluster):
    writer, neighbour = (tracking(cluster, "BCAST", cluster.leader) for _ in range(2))
    sent = record_sends(cluster.leader)
    writer.send("INCR k", "GET x", "INCR later")
    assert [connection for connection, _ in sent[:2]] == [neighbour.id, writer.id]


@pytest.mark.long
def test_reply_follows_invalidations_that_take_several_turns(cluster):
    client = tracking(cluster, server=cluster.leader)
    writer, keys = Caller(cluster, cluster.leader), range(3 * PUSHES_AT_A_TIME)
    client.send(("EXISTS", *keys))
    sent = record_sends(cluster.leader)
    writer.send(("MSET", *[word for key in keys for word in (key, 1)]))
    assert sent[-1] == (writer.id, b"+OK\r\n")


def test_writes_wait_only_while_the_node_has_a_tracker(cluster):
    client = tracking(cluster)
    writer = Caller(cluster, client.server)
    hold_commits(cluster, client.server)
    assert writer.send("INCR k") == []
    client.send("CLIENT TRACKING OFF")
    assert writer.send("INCR k") == [1, 2]


@pytest.mark.long
def test_node_that_is_cut_off_empties_the_cache_with_the_reply(cluster):
    client = tracking(cluster)
    client.send("GET k")
    hold_commits(cluster, client.server)
    client.send("INCR k")
    cluster.run(10 * SECOND)
    assert client.send()[:2] == [1, *invalidations(None)]


def test_known_outcome_waits_less_than_its_timeout(cluster):
    """It became `UNKNOWN` on a follower that was slow, but did not shed its clients."""
    client = tracking(cluster)
    writer = Caller(cluster, client.server)
    client.send("RPUSH k a", "LLEN k")
    hold_commits(cluster, client.server)
    assert writer.send("LPOP k") == []
    sent = record_sends(client.server)
    cluster.run(2 * SECOND)
    assert sent == [(client.id, b">2\r\n$10\r\ninvalidate\r\n_\r\n"), (writer.id, b"$1\r\na\r\n")]


def test_slow_follower_does_not_let_a_client_cache_a_read_from_before_its_write(cluster):
    """The read's old value left with the write's reply, but the invalidation stayed behind."""
    client = tracking(cluster)
    hold_commits_from(cluster, client.server, b"price")
    assert client.send("INCR x", "GET price", "INCR price") == [1]  # the read runs with its write
    cluster.run(SECOND)
    assert client.send("INCR later") == []  # invalidations queue behind its reply
    cluster.run(SECOND // 2)
    assert client.send() == invalidations(None)  # the node stops holding back the write's outcome
    cluster.holds = forwards_later_write
    cluster.network.packets += cluster.take_held()
    assert client.send() == [None, 1, *invalidations(None, b"price")]
    assert not client.is_closed


def test_closing_connection_does_not_cache_a_read_from_before_its_write():
    """The write's outcome is known early, but its reply waits for the read."""
    cluster = Cluster(limits=NodeLimits(connection_pending=3))
    cluster.run_until_led()
    client = tracking(cluster)
    hold_commits(cluster, client.server)
    assert client.send(*["INCR x"] * 4, "GET k", "INCR k") == []  # three have to wait
    for _ in range(3):  # each time, the node stops holding back the outcomes that it knows
        client.server.node.parts.get(Trackers).finish_all()
        client.send()
    cluster.release()
    assert client.send() == [None, 1, *invalidations(None)]


def test_connection_gets_invalidations_between_quit_and_its_last_reply(cluster):
    client = tracking(cluster)
    client.send("GET k")
    cluster.holds = forwards_later_write
    assert client.send("INCR k", "EXISTS x", "INCR later", "QUIT") == [1, *invalidations(None)]
    assert not client.is_closed
