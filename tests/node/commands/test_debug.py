"""`DEBUG`: blocking a node for a while, and the digest of its data."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.node.limits import NodeLimits

ENABLED = NodeLimits(debug_sleep_us=2 * SECOND)


def turn(limits, *lines):
    """Returns the replies to commands that arrive together, and how long the driver sleeps."""
    cluster = Cluster(1, limits=limits)
    node = cluster.run_until_led().node
    data = b"".join(encode(*line.split()) for line in lines)
    node.gateway.clients.client_data(node.gateway.clients.open_connection(), data, cluster.now)
    ready = node.take_ready(cluster.now).clients
    assert node.take_ready(cluster.now).clients.sleep_us == 0
    return b"".join(reply for _, reply in ready.replies), ready.sleep_us


@pytest.mark.parametrize("line", ["DEBUG SLEEP 1", "DEBUG STATE"])
def test_refused_by_default(line):
    reply, sleep_us = turn(NodeLimits(), line)
    assert reply.startswith(b"-ERR DEBUG command not allowed")
    assert sleep_us == 0


def test_sleeps_add_up_to_the_limit():
    assert turn(ENABLED, "debug sleep 0.25", "DEBUG SLEEP 1") == (b"+OK\r\n" * 2, 1_250_000)
    assert turn(ENABLED, *["DEBUG SLEEP 2"] * 3)[1] == 2 * SECOND


@pytest.mark.long
def test_sleeps_without_reply():
    assert turn(ENABLED, "CLIENT REPLY OFF", "DEBUG SLEEP 1") == (b"", SECOND)


@pytest.mark.parametrize(
    "rest", ["SLEEP", "SLEEP x", "SLEEP -1", "SLEEP nan", "SLEEP 3", "RELOAD", "STATE 1"]
)
def test_wrong_call(rest):
    reply, sleep_us = turn(ENABLED, f"DEBUG {rest}")
    assert reply.startswith(b"-ERR DEBUG ")
    assert sleep_us == 0


def test_state_is_the_digest_of_the_applied_entries_in_the_same_turn():
    cluster = Cluster(3, limits=ENABLED)
    cluster.run_until_led()
    for server in cluster.servers.values():
        node = server.node
        node.gateway.clients.client_data(
            node.gateway.clients.open_connection(), encode("debug", "state"), 0
        )
        index, digest = node.state.last_applied, node.state.machine.digest().hex()
        ((_, reply),) = node.take_ready(cluster.now).clients.replies
        assert reply == f"*2\r\n:{index}\r\n$64\r\n{digest}\r\n".encode()
