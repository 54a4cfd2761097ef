"""Statistics and findings name the application's commands inside a session's requests.

Behind the proxy, they showed only `quorate.batch`, and none of the application's errors.
"""

import pytest
from tests.node.memory_cluster import SECOND, Cluster
from tests.node.monitoring.test_info import info, send
from tests.node.monitoring.test_metrics import by_label, metrics_of
from tests.node.monitoring.test_refusals import LONG_KEY, findings

from quorate.node.calls.error_counts import MAX_CODES

ENDLESS = "return(string.rep(('x'):rep(256),2^30))"


@pytest.fixture
def single():
    cluster = Cluster(1)
    cluster.run_until_led()
    cluster.run(SECOND)
    return cluster


def counted(calls):
    return " ".join(f"{len(call.split())} {call}" for call in calls)


def transaction(*calls):
    return f"QUORATE.EXEC 0 {counted(calls)}"


def batch(cluster, *calls):
    [session] = send(cluster, "QUORATE.OPEN 7")
    send(cluster, f"QUORATE.BATCH {session} 7 1 {counted(calls)}")


def once(cluster, *calls):
    [session] = send(cluster, "QUORATE.SESSION")
    send(cluster, *(f"ONCE {session} {seq} 0 {call}" for seq, call in enumerate(calls, 1)))


def rows(cluster):
    """Returns the calls, rejected calls and failed calls by command."""
    return {
        name.removeprefix("cmdstat_"): [int(text.split(",")[n].split("=")[1]) for n in (0, 3, 4)]
        for name, text in info(cluster)["Commandstats"].items()
        if not name.endswith(("info", "open", "session", "metrics"))
    }


@pytest.mark.parametrize("carry", [batch, once])
def test_inner_commands_count_like_direct_ones(single, carry):
    calls = "set s x", "SET s y", "INCR s", "LPOP s", "INCR", "SET k v NO", "XGROUP DESTROY s g"
    send(single, *calls, "NOSUCH")
    direct, errors = rows(single), info(single)["Errorstats"]
    send(single, "CONFIG RESETSTAT")
    carry(single, *calls, "NOSUCH")
    assert direct.items() <= rows(single).items()
    assert info(single)["Errorstats"] == errors


def test_batch_row_and_totals_count_requests(single):
    batch(single, "SET s x", "GET s", "LPOP s")
    stats = info(single)["Stats"]
    assert (stats["total_commands_processed"], stats["total_error_replies"]) == ("3", "0")
    assert rows(single)["quorate.batch"] == [1, 0, 0]
    metrics = metrics_of(single, single.leader)
    assert not by_label(metrics, "quorate_errors_total")
    assert "set" not in by_label(metrics, "quorate_command_duration_seconds_count")
    assert by_label(metrics, "quorate_inner_errors_total") == {"WRONGTYPE": 1}
    assert by_label(metrics, "quorate_inner_commands_total") == {"get": 1, "lpop": 1, "set": 1}
    send(single, "CONFIG RESETSTAT")
    assert ([*rows(single)], info(single)["Errorstats"]) == (["config|resetstat"], {})


@pytest.mark.parametrize("carry", [batch, once])
def test_transactions_and_attempts_count_as_their_commands(single, carry):
    mixed = transaction("SET s x", "MGET s s", "LPOP s")
    carry(single, mixed, "QUORATE.ATTEMPT 1 blpop q 0", "QUORATE.EXEC 1 0 0 s 3 SET aborted x")
    found = rows(single)
    del found["once" if carry is once else "quorate.batch"]
    assert found == {
        "blpop": [1, 0, 0],
        "exec": [2, 0, 0],
        "lpop": [1, 0, 1],
        "mget": [1, 0, 0],
        "multi": [2, 0, 0],
        "set": [1, 0, 0],
    }
    assert info(single)["Errorstats"] == {"errorstat_WRONGTYPE": "count=1"}


def test_commands_that_the_client_will_retry_are_not_counted(single):
    send(single, "QUORATE.BATCH 999 7 1 2 INCR n", "ONCE 999 1 0 INCR n")
    assert [*rows(single)] == ["once", "quorate.batch"]


def test_value_that_looks_like_an_error_is_not_counted(single):
    script = r"EVAL return'\r\n-OOM\32x\r\n' 0"
    batch(single, script)
    batch(single, transaction(script))
    assert (rows(single)["eval"], info(single)["Errorstats"]) == ([2, 0, 0], {})


def test_scripts_cannot_flood_the_list_of_errors(single):
    batch(single, transaction(*(f"EVAL return{{err=ARGV[1]}} 0 E{n}" for n in range(200))))
    assert len(info(single)["Errorstats"]) == MAX_CODES + 1


@pytest.mark.long
@pytest.mark.parametrize("carry", [batch, once])
def test_finding_names_the_command_that_reached_each_limit(single, carry):
    carry(single, "SET a 1", f"INCR {LONG_KEY}", transaction(f"EVAL {ENDLESS} 0"), "SET b 1")
    lines = findings(single)
    assert len(lines) == 2
    for line in lines:
        assert "refused 1 command " in line
        assert f"last {'INCR' if 'key-size' in line else 'EVAL'} of" in line


def test_finding_names_a_rejected_blocking_command(single):
    send(single, f"QUORATE.AWAIT 0 1 BLPOP {LONG_KEY} 0")
    assert "last BLPOP of" in findings(single)[0]
