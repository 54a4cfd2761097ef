"""Real nodes with `--cluster-enabled`: redis-py's client for Redis Cluster, and the proxy."""

import pytest
import redis
from tests.proxy.test_server import proxy_for
from tests.support.eventually import eventually

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_cluster_client_and_plain_clients_share_a_cluster(start_cluster):
    cluster = start_cluster(serve_options=["--cluster-enabled"])
    with redis.RedisCluster.from_url(f"redis://{cluster.servers[0]}") as client:
        assert client.incr("n") == 1
        assert client.xgroup_create("stream", "group", mkstream=True)
        assert client.xreadgroup("group", "reader", {"stream": ">"}) == []
        eventually(lambda: "fail" not in str(client.cluster_nodes()), "all nodes are online")
    with quorate.Redis(cluster.servers) as plain:
        assert plain.mget("n", "other") == [b"1", None]
    with proxy_for(cluster, "--timeout=0") as (_, connect):
        proxied = connect()
        assert {b"redis_mode:standalone", b"cluster_enabled:0"} <= {*proxied.call("INFO").split()}
        assert b"standalone" in proxied.call("HELLO")
        assert proxied.call("CONFIG", "GET", "cluster-enabled")[1] == b"no"
        assert "cluster support disabled" in str(proxied.call("CLUSTER", "SLOTS"))
