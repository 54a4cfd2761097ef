"""`QUORATE.METRICS` tells what has happened at a node."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.monitoring.promtool import needs_promtool, promtool, samples
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.node.limits import NodeLimits
from quorate.node.monitoring.histogram import BOUNDS_US, Histogram
from quorate.node.monitoring.metrics import family_lines

DURATION = "quorate_command_duration_seconds"


def call(cluster, client, *words):
    client.send(*words)
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def text_of(cluster, server):
    client = server.connect()
    text = call(cluster, client, "QUORATE.METRICS").decode()
    client.close()
    return text


def metrics_of(cluster, server):
    return samples(text_of(cluster, server))


def by_label(metrics, name):
    """Returns the values that are not 0 of a metric with one label."""
    found = {re.fullmatch(rf'{name}{{\w+="(.*)"}}', series): n for series, n in metrics.items()}
    return {match[1]: value for match, value in found.items() if match and value}


@pytest.mark.long
@given(st.lists(st.integers(0, 2**24) | st.sampled_from([*BOUNDS_US, *(b + 1 for b in BOUNDS_US)])))
def test_histogram_counts_like_its_twin(durations):
    histogram = Histogram()
    for duration in durations:
        histogram.add(duration, 2)
    expected = [(bound, 2 * sum(each <= bound for each in durations)) for bound in BOUNDS_US]
    assert histogram.cumulative() == expected
    assert (histogram.count, histogram.sum_us) == (2 * len(durations), 2 * sum(durations))


@needs_promtool
def test_prometheus_finds_no_fault(cluster):
    call(cluster, cluster.leader.connect(), "SET", "k", "v")
    odd = family_lines("odd", "gauge", "Labels.", ("subject",), {('a "b" \\ \n ä',): 1})
    promtool("check", "metrics", text=text_of(cluster, cluster.leader) + "\n".join([*odd, ""]))


def test_duration_is_from_arrival_to_reply(cluster):
    client = cluster.followers[0].connect()
    cluster.holds = lambda _: True
    client.send("SET", "k", "v")
    client.send("GET", "k")
    cluster.run(5_000)
    cluster.release()
    metrics = metrics_of(cluster, client.server)
    assert by_label(metrics, f"{DURATION}_sum") == {"get": 0.005, "set": 0.005}
    assert metrics[f'{DURATION}_bucket{{command="set",le="0.004096"}}'] == 0
    assert metrics[f'{DURATION}_bucket{{command="set",le="0.008192"}}'] == 1
    assert not by_label(metrics_of(cluster, cluster.leader), f"{DURATION}_count")


def test_each_command_of_a_pipeline_counts_by_its_name(cluster):
    client = cluster.leader.connect()
    lines = ["SET a 1", "INCR a", "SET b 2", "DEL b", "INCR a", "GET a", "GET b", "PING", "SET c 1"]
    lines += ["MULTI", "INCR a", "EXEC", "MULTI", "TIME", "EXEC", "NOSUCH", "ACL SETUSER u"]
    client.send_raw(b"".join(encode(*line.split()) for line in lines))
    cluster.settle()
    metrics = metrics_of(cluster, client.server)
    counts = {"set": 3, "incr": 2, "del": 1, "get": 2, "ping": 1, "multi": 2, "exec": 2, "acl": 1}
    assert by_label(metrics, f"{DURATION}_count") == counts
    assert metrics["quorate_commands_total"] == len(lines) + 1


def test_errors_count_by_code_and_values_do_not(cluster):
    client = cluster.leader.connect()
    call(cluster, client, "SET", "k", "a\r\n-OOM is a value\r\n")
    client.send_raw(encode("GETSET", "k", "v") + encode("LPUSH", "k", "v") + encode("INCR", "k"))
    client.send("NOSUCH")
    client.send("LLEN", "k")
    client.send("EVAL", "return redis.error_reply('MINE own')", 0)
    cluster.settle()
    errors = by_label(metrics_of(cluster, client.server), "quorate_errors_total")
    assert errors == {"ERR": 2, "WRONGTYPE": 2, "other": 1}

    client.take()
    call(cluster, client, "CONFIG", "RESETSTAT")
    metrics = metrics_of(cluster, client.server)
    assert not by_label(metrics, "quorate_errors_total")
    assert by_label(metrics, f"{DURATION}_count") == {"config": 1}


@pytest.mark.long
def test_an_outage_shows_without_a_majority(cluster):
    old = cluster.leader
    writer, reader = old.connect(), old.connect()
    cluster.isolate(old.id)
    writer.send_raw(encode("SET", "k", "v") * 3)
    reader.send("GET", "k")
    cluster.run(4 * SECOND)
    old.connect().send("SET", "k", "v")
    cluster.run(4 * SECOND)
    metrics = metrics_of(cluster, old)
    errors = {"UNKNOWN": 3, "UNAVAILABLE": 1, "NOTEXECUTED": 1}
    assert by_label(metrics, "quorate_errors_total") == errors
    assert metrics["quorate_raft_has_leader"] == 0
    assert metrics["quorate_raft_leader_changes_total"] == 1

    call(cluster, cluster.leader.connect(), "SET", "k", "w")
    metrics = metrics_of(cluster, cluster.leader)
    assert by_label(metrics, "quorate_raft_role") == {"leader": 1}
    assert metrics["quorate_raft_leader_changes_total"] == 2
    assert str(old.id) in by_label(metrics, "quorate_raft_follower_lag_entries")
    assert metrics[f'quorate_raft_follower_in_touch{{member="{old.id}"}}'] == 0
    cluster.heal()
    cluster.run(SECOND)
    assert not by_label(metrics_of(cluster, cluster.leader), "quorate_raft_follower_lag_entries")


def test_keys_expiry_and_snapshots_show(cluster):
    server = cluster.leader
    client = server.connect()
    for line in ("SET a 1 PX 100", "SET b 1 EX 100", "SELECT 3", "SET c 1", "BGSAVE"):
        call(cluster, client, *line.split())
    call(cluster, client, "CONFIG", "SET", "maxmemory", "1mb")
    cluster.run(SECOND)
    metrics = metrics_of(cluster, server)
    assert by_label(metrics, "quorate_keys") == {"0": 1, "3": 1}
    assert by_label(metrics, "quorate_expiring_keys") == {"0": 1}
    assert metrics["quorate_expired_keys_total"] == metrics["quorate_snapshots_total"] == 1
    assert 0 < metrics["quorate_data_bytes"] < metrics["quorate_maxmemory_bytes"] == 2**20


def test_refused_connections_count():
    cluster = Cluster(limits=NodeLimits(max_connections=1))
    server = cluster.run_until_led()
    client, _ = server.connect(), server.connect()
    metrics = samples(call(cluster, client, "QUORATE.METRICS").decode())
    assert metrics["quorate_refused_connections_total"] == 1


@pytest.mark.long
@pytest.mark.parametrize(("rule", "is_allowed"), [("+quorate.metrics", True), ("+@read", False)])
def test_a_user_needs_the_permission(cluster, rule, is_allowed):
    client = cluster.leader.connect()
    call(cluster, client, "ACL", "SETUSER", "prometheus", "on", ">secret", rule)
    call(cluster, client, "AUTH", "prometheus", "secret")
    assert isinstance(call(cluster, client, "QUORATE.METRICS"), bytes) == is_allowed
