"""Invalidations that were lost, came too early or waited without a limit left caches stale."""

import pytest
from tests.node.features.tracking.caller import (
    Caller,
    forwards_later_write,
    hold_commits_from,
    invalidations,
    tracking,
)
from tests.node.memory_cluster import SECOND

from quorate.node.upkeep.serving import Serving

CHANGED = invalidations(b"k")
EMPTIED = invalidations(None)


def redirecting(cluster):
    """Returns a tracker, and the connection that gets its invalidations."""
    target = Caller(cluster, cluster.followers[0])
    target.send("HELLO 3")
    return tracking(cluster, f"REDIRECT {target.id}"), target


def write(cluster, server=None):
    Caller(cluster, server or cluster.leader).send("INCR k")


def test_invalidation_waits_only_a_second_for_an_earlier_reply(cluster):
    client = tracking(cluster)
    client.send("GET k")
    cluster.holds = forwards_later_write
    client.send("INCR later")
    write(cluster)
    cluster.run(SECOND)
    assert client.send() == CHANGED


def test_no_resp3_push_precedes_the_reply_to_a_pipelined_hello(cluster):
    client = Caller(cluster, cluster.followers[0])
    cluster.holds = forwards_later_write
    writes = ["INCR k", "EXISTS x", "INCR later"]
    assert client.send(*writes, "HELLO 3", "CLIENT TRACKING ON BCAST") == [1]
    cluster.release()
    assert b"OK" in client.send()


def test_cache_that_missed_an_invalidation_in_resp2_is_emptied(cluster):
    client = Caller(cluster, cluster.leader)
    client.send("CLIENT TRACKING ON", "GET k", "INCR k", "HELLO 3")
    cluster.run(3 * SECOND)
    assert client.send() == EMPTIED


def test_target_that_subscribes_too_late_is_emptied(cluster):
    target = Caller(cluster, cluster.followers[0])
    tracking(cluster, f"REDIRECT {target.id}").send("GET k", "INCR k")
    target.send("SUBSCRIBE __redis__:invalidate")
    cluster.run(SECOND)
    assert target.send() == [[b"message", b"__redis__:invalidate", None]]


@pytest.mark.long
def test_full_socket_gets_one_invalidation_for_any_number_of_writes(cluster):
    client = tracking(cluster, "BCAST")
    client.socket.stop_reading()
    for expected in (EMPTIED, [], []):
        write(cluster, client.server)
        assert client.send() == expected


@pytest.mark.long
@pytest.mark.parametrize("requests", [["GET k"], ["MULTI", "GET k", "INCR k", "EXEC"]])
def test_target_is_emptied_after_a_value_that_was_stuck_in_a_full_socket(cluster, requests):
    client, target = redirecting(cluster)
    client.socket.let_replies_pile_up()
    client.send(*requests)
    write(cluster)
    assert target.send() == CHANGED
    client.socket.go_on_reading()
    cluster.run(3 * SECOND)
    assert target.send() == EMPTIED


def test_redirected_invalidation_waits_for_all_earlier_replies_of_a_slow_follower(cluster):
    """It waited only for the write, whose outcome was known before the read's."""
    client, target = redirecting(cluster)
    hold_commits_from(cluster, client.server, b"price")
    assert client.send("INCR x", "GET price", "INCR price") == [1]
    cluster.run(3 * SECOND // 2)
    assert target.send() == EMPTIED
    cluster.release()
    assert (client.send(), target.send()) == ([None, 1], invalidations(None, b"price"))


def test_slow_follower_lets_nobody_cache_a_value_from_before_an_answered_write(cluster):
    client = tracking(cluster)
    writer = Caller(cluster, client.server)
    cluster.holds = lambda packet: (
        packet.to == client.server.id and bool(getattr(packet.message, "entries", ()))
    )
    Caller(cluster, cluster.leader).send("INCR x")
    assert client.send("GET k") == []
    earlier_entries = cluster.take_held()
    writer.send("INCR k")
    cluster.run(3 * SECOND // 2)
    assert (writer.send(), client.send()) == ([1], EMPTIED)
    cluster.network.packets += earlier_entries
    holds = cluster.holds
    cluster.holds = lambda packet: holds(packet) and packet not in earlier_entries
    assert client.send() == [None, *EMPTIED]
    cluster.release()
    client.send()
    assert client.send("GET k") == [b"1"]


def test_node_that_sheds_its_clients_lets_no_new_client_cache(cluster):
    """Such a node had closed its trackers already, so a later partition did not close this one."""
    serving = cluster.followers[0].node.parts.get(Serving)
    serving.state.is_unconfirmed = True
    serving.update_shedding()
    client = Caller(cluster, cluster.followers[0])
    client.send("HELLO 3", "CLIENT TRACKING ON")
    assert client.send("GET k") == [None, *EMPTIED]
