"""What nodes write by themselves under a policy that evicts."""

import pytest
from tests.node.features.logins.test_users import Talk
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.findings.limits import LIMITS
from quorate.wire.announcement import Levels

VALUE = "v" * 880


def filled(cluster, policy, options=""):
    """Returns a client of a follower, after it has written 95 % of the limit."""
    talk = Talk(cluster, cluster.followers[0])
    assert talk(f"CONFIG SET maxmemory 100k maxmemory-policy {policy}") == [b"OK"]
    talk(*[f"SET k{number} {VALUE}{options}" for number in range(95)])
    return talk


def entries_during(cluster, time_us):
    first = cluster.leader.node.raft.last_index
    cluster.run(time_us)
    return cluster.leader.node.raft.last_index - first


def test_reads_of_a_follower_reach_all_nodes_in_one_entry(cluster):
    talk = filled(cluster, "allkeys-lfu")
    talk("GET k1", "GET k2", "GET k1", "CLIENT NO-TOUCH on", "GET k3", "TOUCH k4")
    assert entries_during(cluster, 3 * SECOND) == 2  # the first one opens a session
    other = Talk(cluster, cluster.followers[1])
    assert other(*[f"OBJECT FREQ k{number}" for number in range(5)]) == [0, 1, 1, 0, 1]
    assert entries_during(cluster, 2 * SECOND) == 0


def test_data_comes_down_to_a_lowered_limit_without_writes(cluster):
    talk = filled(cluster, "allkeys-lru")
    talk("CONFIG SET maxmemory 50k")
    assert talk("DBSIZE") == [49]
    assert len({server.node.state.digest() for server in cluster.up}) == 1
    assert b"quorate_evicted_keys_total 46\n" in talk("QUORATE.METRICS")[0]
    assert {b"evicted_keys:46", b"maxmemory_policy:allkeys-lru"} <= {*talk("INFO")[0].split()}


def test_leader_stops_trying_when_nothing_can_be_evicted(cluster):
    talk = filled(cluster, "volatile-lru")
    talk("CONFIG SET maxmemory 50k")
    assert entries_during(cluster, 3 * SECOND) == 0
    talk("EXPIRE k1 100", wait=2 * SECOND)
    assert talk("DBSIZE") == [94]


@pytest.mark.long
@pytest.mark.parametrize(
    ("policy", "options", "is_healthy"),
    [("allkeys-lru", "", True), ("volatile-lru", " EX 99", True), ("volatile-lru", "", False)],
)
def test_cache_at_its_limit_is_healthy(cluster, policy, options, is_healthy):
    filled(cluster, policy, options)
    (finding,) = (each for each in LIMITS.findings if each.name == "near-maxmemory")
    assert (not list(finding.detect(cluster.leader.node.status()))) == is_healthy


def test_settings_that_only_tune_redis_are_kept(cluster):
    talk = Talk(cluster, cluster.leader)
    assert talk("CONFIG SET maxmemory-samples 10 lazyfree-lazy-eviction YES") == [b"OK"]
    assert talk("CONFIG SET maxmemory-samples 0") == ["ERR"]
    (reply,) = talk("CONFIG GET maxmemory-samples lazyfree-lazy-eviction")
    assert reply == [b"lazyfree-lazy-eviction", b"yes", b"maxmemory-samples", b"10"]


def test_earlier_level_accepts_only_noeviction():
    cluster = Cluster(levels=Levels(1, 6))
    cluster.run_until_led()
    cluster.settle()
    talk = Talk(cluster, cluster.leader)
    assert talk(
        "CONFIG SET maxmemory 1k maxmemory-policy noeviction",
        "CONFIG SET maxmemory 2k maxmemory-policy allkeys-lru",
        "CONFIG GET maxmemory*",
    ) == [b"OK", "ERR", [b"maxmemory", b"1000", b"maxmemory-policy", b"noeviction"]]
