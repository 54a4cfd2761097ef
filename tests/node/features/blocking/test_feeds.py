"""The readers of a feed, in a cluster."""

import pytest
from tests.node.features.blocking.queue_cluster import MS

STREAM = "quorate:feed:c"


@pytest.fixture(autouse=True)
def feed(cluster):
    assert cluster.call(f"QUORATE.FEED ADD {STREAM} c: 10") == 1


def test_change_wakes_readers_and_groups_on_every_node(cluster):
    readers = []
    for server in cluster.up:
        cluster.call(f"XGROUP CREATE {STREAM} {server.id} $")
        readers += (
            cluster.send(server, f"XREAD BLOCK 0 STREAMS {STREAM} $"),
            cluster.send(server, f"XREADGROUP GROUP {server.id} c BLOCK 0 STREAMS {STREAM} >"),
        )
    cluster.call("SET other 1")
    assert not any(reader.take() for reader in readers)
    cluster.call("SET c:a 1")
    cluster.run(100 * MS)
    entries = cluster.call(f"XRANGE {STREAM} - +")
    assert [reader.take_replies() for reader in readers] == [[[[STREAM.encode(), entries]]]] * 6


def test_position_needs_no_entry_even_in_a_transaction(cluster):
    for server in cluster.up:
        server.writes_are_stalled = True
    position = f"QUORATE.FEED POSITION {STREAM}"
    client = cluster.send(cluster.follower, position, "MULTI", position, "GET c:a", "EXEC")
    cluster.run(5 * MS)
    alone, *_, together = client.take_replies()
    assert together == [alone, None]


def test_reader_needs_a_right_on_the_stream_and_only_admins_add_feeds(cluster):
    cluster.call(f"ACL SETUSER ann on nopass +@all -@admin ~{STREAM}")
    calls = [f"POSITION {STREAM}", "LIST", "POSITION other", f"DEL {STREAM}", f"ADD {STREAM} c: 1"]
    client = cluster.send(cluster.leader, "AUTH ann x", *(f"QUORATE.FEED {c}" for c in calls))
    cluster.run(5 * MS)
    are_refused = [str(reply).startswith("NOPERM") for reply in client.take_replies()[1:]]
    assert are_refused == [False, False, True, True, True]
