"""The files for Prometheus are valid, and each alert fires when it should, and only then."""

import json
import re

import pytest
from tests.monitoring.promtool import DEPLOYED, check_names, needs_promtool, promtool

RULES = (DEPLOYED / "alerts.yml").read_text()
ALERTS = re.findall(r"- alert: (\w+)", RULES)
MINUTES = 30
SYNCS = "quorate_log_sync_duration_seconds_bucket"
GIB = 2**30


def growing(per_minute):
    return f"0+{per_minute}x{MINUTES}"


def steady(value):
    return f"{value}+0x{MINUTES}"


def at_the_end(before, after, minutes=1):
    """A value that is another one in the last samples."""
    return " ".join(map(str, [before] * (MINUTES + 1 - minutes) + [after] * minutes))


def syncs(slow_of_1000):
    quick, every = growing(1000 - slow_of_1000), growing(1000)
    bounds = {"0.001024": quick, "0.131072": quick, "0.262144": every, "+Inf": every}
    return {f'{SYNCS}{{le="{bound}"}}': values for bound, values in bounds.items()}


def disk(free):
    return {
        "quorate_disk_free_bytes": steady(free),
        "quorate_snapshot_size_bytes": steady(GIB),
        "quorate_log_size_bytes": steady(GIB // 16),
    }


def memory(data, limit):
    return {"quorate_data_bytes": steady(data), "quorate_maxmemory_bytes": steady(limit)}


def nodes(*are_up):
    return {f'up{{instance="{number}"}}': steady(is_up) for number, is_up in enumerate(are_up)}


def of(series, *cases):
    return [{series: values} for values in cases]


CASES = {
    "QuorateNoLeader": of("quorate_raft_has_leader", steady(0), steady(1), at_the_end(1, 0)),
    "QuorateNodeDown": of("up", steady(0), steady(1), at_the_end(1, 0, 2)),
    "QuorateMajorityDown": [nodes(1, 0, 0), nodes(1, 1, 0), nodes(1, 1, 1, 0, 0)],
    "QuorateFrequentElections": of(
        "quorate_raft_leader_changes_total", growing(1), at_the_end(1, 4, 5), at_the_end(90, 1, 5)
    ),
    "QuorateFollowerSilent": of(
        'quorate_raft_follower_in_touch{member="2"}', steady(0), steady(1), at_the_end(1, 0, 2)
    ),
    "QuorateFollowerLagging": of(
        'quorate_raft_follower_lag_entries{member="2"}',
        growing(1000),
        steady(50),
        at_the_end(0, 90_000, 3),
    ),
    "QuorateUnknownOutcomes": [
        *of('quorate_errors_total{code="UNKNOWN"}', at_the_end(0, 1), steady(7)),
        {'quorate_errors_total{code="ERR"}': growing(9)},
    ],
    "QuorateCommandsTimeOut": [
        *of('quorate_errors_total{code="UNAVAILABLE"}', growing(9), at_the_end(0, 500, 3)),
        {'quorate_errors_total{code="WRONGTYPE"}': growing(9)},
    ],
    "QuorateLimitReached": of(
        'quorate_limit_refusals_total{limit="work"}', at_the_end(0, 1), steady(7)
    ),
    "QuorateSlowDisk": [syncs(20), syncs(5)],
    "QuorateDiskFilling": [disk(2 * GIB), disk(3 * GIB)],
    "QuorateSnapshotFailed": of("quorate_snapshot_failed", steady(1), steady(0)),
    "QuorateSnapshotLost": of("quorate_snapshot_lost", steady(1), at_the_end(0, 1, 3)),
    "QuorateArchiveBehind": of(
        "quorate_archive_lag_seconds", growing(60), steady(11), at_the_end(0, 200, 3)
    ),
    "QuorateNearMaxmemory": [memory(950, 1000), memory(850, 1000), memory(950, 0)],
    "QuorateProcessorBusy": of("process_cpu_seconds_total", growing(58), growing(40)),
    "QuorateConnectionsRefused": of(
        "quorate_refused_connections_total", at_the_end(0, 1), steady(7)
    ),
    "QuorateCertificateExpiring": of(
        'quorate_certificate_expiry_timestamp_seconds{kind="node",subject="node-1"}',
        steady(29 * 86_400),
        steady(31 * 86_400),
    ),
}
"""For each alert: series with a sample a minute at whose end it fires, then some without it."""


def of_the_job(series):
    name, _, labels = series.partition("{")
    return f'{name}{{job="quorate",{labels or "}"}'


@needs_promtool
def test_configuration_and_rules_are_valid():
    promtool("check", "config", "--lint=all", "--lint-fatal", DEPLOYED / "prometheus.yml")


@needs_promtool
@pytest.mark.parametrize("alert", ALERTS)
def test_alert_fires_only_when_it_should(alert, tmp_path):
    assert len(CASES[alert]) > 1
    firing = f'ALERTS{{alertname="{alert}",alertstate="firing"}}'
    tests = [
        {
            "name": f"case {number}",
            "interval": "1m",
            "input_series": [{"series": of_the_job(s), "values": v} for s, v in case.items()],
            "promql_expr_test": [
                {
                    "expr": f"count({firing}) or vector(0)",
                    "eval_time": f"{MINUTES}m",
                    "exp_samples": [{"labels": "{}", "value": int(number == 0)}],
                }
            ],
        }
        for number, case in enumerate(CASES[alert])
    ]
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(DEPLOYED / "alerts.yml")], "tests": tests}))
    promtool("test", "rules", path)


def test_rules_name_metrics_that_exist_and_say_what_to_do():
    queries = re.findall(r"expr: (.+)", RULES)
    assert len(queries) == RULES.count(" action: ") == len(ALERTS) == len(CASES)
    for query in queries:
        check_names(query)


def test_alerts_are_documented():
    page = (DEPLOYED.parents[1] / "docs/monitoring.md").read_text()
    assert re.findall(r"^\| `(Quorate\w+)`", page, re.MULTILINE) == ALERTS
