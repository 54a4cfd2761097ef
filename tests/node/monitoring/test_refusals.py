"""A refusal at a limit is counted and reported, because libraries swallow such errors."""

import json

import pytest
from tests.kv.limits.test_ceiling import SCRIPT
from tests.node.memory_cluster import SECOND, Cluster, encode
from tests.node.monitoring.test_metrics import by_label, call, metrics_of

from quorate.admin.explanation import explanation
from quorate.kv.data.script_store import sha_of
from quorate.kv.errors import out_of_memory
from quorate.kv.work import too_much_work
from quorate.node.calls.error_counts import MAX_INNER_ERRORS, ErrorCounts
from quorate.node.calls.refusals import RECENT_US, limit_of
from quorate.node.limits import NodeLimits

LONG_KEY = "k" * (NodeLimits().max_key_bytes + 1)
ENDLESS = "return string.rep(('x'):rep(256), 2^30)"
"""Too much work at every level, and refused before it is done."""
OOM = f"-{out_of_memory()}\r\n".encode()


def counted(cluster, server):
    return by_label(metrics_of(cluster, server), "quorate_limit_refusals_total")


def findings(cluster):
    lines, _ = explanation([server.node.status() for server in cluster.up])
    return [line for line in lines if " at the limit " in line]


@pytest.mark.parametrize(
    ("error", "limit"),
    [
        (too_much_work(7, 2000), "work"),
        (f"EXECABORT Transaction undone: {too_much_work(7, 5)}", "work"),
        (too_much_work(6, 2000), "work-before-level-7"),
        ("ERR script exceeds its budget of work and memory: do less", "work-before-level-7"),
        ("ERR the database is too large for KEYS: use SCAN", "work-before-level-7"),
        ("ERR BITFIELD takes up to 500 operations", "work-before-level-7"),
        (out_of_memory(), "maxmemory"),
        (f"EXECABORT Transaction undone: {out_of_memory()}", "maxmemory"),
        ("ERR string exceeds maximum allowed size (5 bytes)", "string-size"),
        ("ERR reply exceeds maximum allowed size (5 bytes)", "reply-size"),
        ("ERR request exceeds maximum of 5 arguments", "request-size"),
        ("ERR transaction exceeds maximum allowed length (5 commands)", "transaction-size"),
        ("ERR memory exceeds maximum allowed for a script (5 bytes)", "script-memory"),
        ("ERR pipeline exceeds maximum allowed size: not executed", "pipeline-size"),
        ("ERR pattern exceeds maximum allowed size (5 bytes)", "other"),
        ("ERR syntax error", None),
        ("ERR unknown command 'ZOOM '", None),
    ],
)
def test_an_error_names_its_limit(error, limit):
    assert limit_of(f"-{error}\r\n".encode()) == limit


def test_errors_count_inside_of_arrays_and_not_inside_of_values():
    value = b"$%d\r\n%b\r\n" % (len(OOM), OOM)
    errors = ErrorCounts()
    assert errors.add_replies(b"*3\r\n" + OOM + value + b"*1\r\n" + OOM, 1) == ["maxmemory"] * 2
    assert errors.add_replies(value + OOM, 2) == ["maxmemory"]
    assert not errors.add_replies(b"*1\r\n" + value, 1)
    assert not errors.add_replies(value, 1)


def test_the_search_of_a_long_reply_is_bounded():
    errors = ErrorCounts()
    assert errors.add_replies(b"*200001\r\n" + b"+OK\r\n" * 200_000 + OOM, 1) == ["maxmemory"]
    assert len(errors.add_replies(b"*200000\r\n" + OOM * 200_000, 1)) == MAX_INNER_ERRORS
    assert not errors.add_replies(b"-ERR " + b"x" * 1_000_000 + b" exceeds maximum\r\n", 1)


def test_only_the_node_that_answers_counts_and_reports(cluster):
    follower = cluster.followers[0]
    client = follower.connect("10.0.0.7:5")
    call(cluster, client, "SET", "k", "v")
    call(cluster, client, "CONFIG", "SET", "maxmemory", "1")
    call(cluster, client, "SET", "other", "secret")
    assert counted(cluster, follower) == {"maxmemory": 1}
    assert counted(cluster, cluster.leader) == {}
    advice = "remove keys, or raise it with CONFIG SET maxmemory"
    what = "has refused 1 command at the limit `maxmemory`, last SET"
    what += " of user default at 10.0.0.7:5"
    assert findings(cluster) == [
        f"warning: node {follower.id}: it {what}: {advice} [limit-reached]"
    ]
    call(cluster, client, "CONFIG", "RESETSTAT")
    assert counted(cluster, follower) == {}
    assert not findings(cluster)


def test_a_refusal_behind_a_pending_write_names_its_own_command(cluster):
    client = cluster.leader.connect()
    client.send_raw(encode("SET", "k", "v") + encode("GET", LONG_KEY) + encode("PING"))
    cluster.settle()
    assert counted(cluster, cluster.leader) == {"key-size": 1}
    assert "last GET of" in findings(cluster)[0]


def test_a_script_counts_inside_of_a_transaction(cluster):
    client = cluster.leader.connect()
    for words in (["MULTI"], ["EVAL", ENDLESS, "0"], ["EXEC"]):
        call(cluster, client, *words)
    assert sum(counted(cluster, cluster.leader).values()) == 1
    assert "last EXEC of" in findings(cluster)[0]


def test_refusals_are_forgotten_after_a_time_without_any():
    cluster = Cluster(1)
    cluster.run_until_led()
    server = cluster.leader
    client = server.connect()
    for _ in range(4):
        call(cluster, client, "GET", LONG_KEY)
    cluster.run(RECENT_US - SECOND)
    assert "has refused 4 commands" in findings(cluster)[0]
    cluster.run(2 * SECOND)
    assert not findings(cluster)
    call(cluster, client, "GET", LONG_KEY)
    assert "has refused 1 command " in findings(cluster)[0]


@pytest.mark.long
def test_a_finding_names_an_endless_script_for_ten_minutes(cluster):
    def overruns():
        cluster.read_clocks()
        findings = json.loads(call(cluster, follower, "QUORATE.STATUS"))["findings"]
        return [each["subject"] for each in findings if each["name"] == "script-overrun"]

    client, follower = cluster.leader.connect(), cluster.followers[0].connect()
    call(cluster, client, "CONFIG", "SET", "max-work-ms", "3000")
    call(cluster, client, "EVAL", SCRIPT, 1, "queue", 10**12)
    cluster.run(590 * SECOND)
    assert overruns() == [f"{sha_of(SCRIPT.encode()).decode()} with the key 'queue'"]
    cluster.run(20 * SECOND)
    assert not overruns()
