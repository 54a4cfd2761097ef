"""Fields of hashes expire on all nodes, without other writes."""

import pytest
from tests.node.memory_cluster import SECOND
from tests.node.test_time import ask, fail_over, power_failure

from quorate.kv.data.keyspace import MAX_FREED


@pytest.mark.long
@pytest.mark.parametrize(
    "event",
    [lambda _: None, fail_over, lambda cluster: power_failure(cluster, SECOND // 2)],
    ids=["idle", "new leader", "outage"],
)
def test_idle_cluster_frees_fields(cluster, event):
    names = range(5 * MAX_FREED)
    for key in ("some", "all"):
        ask(cluster, "HSET", key, *[word for name in names for word in (name, "v")])
        ask(cluster, "HEXPIRE", key, 2, "FIELDS", len(names), *names)
    ask(cluster, "HSET", "some", "kept", "v")
    assert all(server.node.state.next_deadline_ms for server in cluster.up)
    event(cluster)
    cluster.run(4 * SECOND)
    for server in cluster.up:
        assert server.node.state.next_deadline_ms is None
        client = server.connect()
        client.send("HGETALL", "some")
        client.send("DBSIZE")
        cluster.settle()
        assert client.take_replies() == [[b"kept", b"v"], 1]


def test_field_is_gone_soon_after_its_deadline(cluster):
    ask(cluster, "HSET", "h", "f", "v")
    ask(cluster, "HPEXPIRE", "h", 500, "FIELDS", 1, "f")
    cluster.run(480_000)
    assert 0 < ask(cluster, "HPTTL", "h", "FIELDS", 1, "f")[0] <= 20
    cluster.run(25_000)
    assert ask(cluster, "HGET", "h", "f") is None
