"""The files for Prometheus are valid, and each alert fires when it should, and only then."""

import json
import re

import pytest
import yaml
from scripts.reference.findings import alert_name
from tests.monitoring.promtool import DEPLOYED, check_names, needs_promtool, promtool

from quorate.node.findings.catalogue import FINDINGS

RULES = (DEPLOYED / "alerts.yml").read_text()
ALERTS = re.findall(r"- alert: (\w+)", RULES)
MINUTES = 30


def growing(per_minute):
    return f"0+{per_minute}x{MINUTES}"


def steady(value):
    return f"{value}+0x{MINUTES}"


def at_the_end(before, after, minutes=1):
    """A value that is another one in the last samples."""
    return " ".join(map(str, [before] * (MINUTES + 1 - minutes) + [after] * minutes))


def nodes(*are_up):
    return {f'up{{instance="{number}"}}': steady(is_up) for number, is_up in enumerate(are_up)}


def of(series, *cases):
    return [{series: values} for values in cases]


PROXY_UP = 'up{job="proxy-quorate-shop"}'
LOST = "quorate_proxy_lost_elements_total"
UNRECOVERED = "quorate_proxy_unrecovered_takes_total"
RESTART = {"quorate_proxy_commands_total": at_the_end(900, 5, 3)}
CASES = {
    "QuorateNodeDown": [
        *of("up", steady(0), steady(1), at_the_end(1, 0, 2)),
        {PROXY_UP: steady(0)},
    ],
    "QuorateMajorityDown": [nodes(1, 0, 0), nodes(1, 1, 0), nodes(1, 1, 1, 0, 0)],
    "QuorateFrequentElections": of(
        "quorate_raft_leader_changes_total", growing(1), at_the_end(1, 4, 5), at_the_end(90, 1, 5)
    ),
    "QuorateUnknownOutcomes": [
        *of('quorate_errors_total{code="UNKNOWN"}', at_the_end(0, 1), steady(7)),
        {'quorate_errors_total{code="ERR"}': growing(9)},
    ],
    "QuorateCommandsTimeOut": [
        *of('quorate_errors_total{code="UNAVAILABLE"}', growing(9), at_the_end(0, 500, 3)),
        {'quorate_errors_total{code="WRONGTYPE"}': growing(9)},
    ],
    "QuorateProcessorBusy": of("process_cpu_seconds_total", growing(58), growing(40)),
    "QuorateApplyLagHigh": [
        {
            'quorate_raft_follower_apply_lag_seconds{member="3"}': lag,
            'quorate_raft_follower_in_touch{member="3"}': steady(is_in_touch),
        }
        for lag, is_in_touch in (
            (steady(8), 1),
            (steady(8), 0),
            (steady(0.5), 1),
            (at_the_end(0, 60, 3), 1),
        )
    ],
    "QuorateProxyDown": [
        *of(PROXY_UP, steady(0), steady(1), at_the_end(1, 0, 2)),
        {"up": steady(0)},
        {'up{job="proxy-of-another-product"}': steady(0)},
    ],
    "QuorateProxyLostElement": [
        *of(LOST, at_the_end(0, 1), steady(0), steady(7), at_the_end(0, 1, 15)),
        *of(LOST, at_the_end("_", 0, 3), at_the_end("_", 1, 15), "7x5 stale _x20 7x3"),
        {LOST: at_the_end(7, 0, 3)} | RESTART,
        {LOST: at_the_end(7, 0, 10)},
        {LOST: at_the_end(7, 0, 11)},
    ],
    "QuorateProxyUnrecoveredTake": of(UNRECOVERED, at_the_end("_", 1, 3), steady(0), steady(7)),
    "QuorateProxyLostMessage": of("quorate_proxy_lost_messages_total", growing(9), steady(7)),
    "QuorateProxyRequestsRejected": of(
        "quorate_proxy_overload_rejections_total", growing(9), steady(7), at_the_end(0, 9, 15)
    ),
}
"""For each alert: series with a sample a minute at whose end it fires, then some without it."""
UNREACHABLE = {'quorate_member_finding{name="member-unreachable",member="3"}': steady(1)}
FINDING_CASES = {
    "QuorateDiskHangs": [
        *of('quorate_finding{name="disk-hangs"}', steady(1), steady(0), at_the_end(0, 1)),
        {'quorate_finding{name="slow-disk"}': steady(1)},
    ],
    "QuorateSlowDisk": of('quorate_finding{name="slow-disk"}', steady(1), at_the_end(0, 1, 5)),
    "QuorateMemberUnreachable": [
        UNREACHABLE | {'quorate_raft_follower_in_touch{member="3"}': steady(1)},
        UNREACHABLE | {'quorate_raft_follower_in_touch{member="3"}': steady(0)},
    ],
    'QuorateFollowerSilent member="3"': [
        {'quorate_member_finding{name="follower-silent",member="3"}': steady(1)},
        {'quorate_member_finding{name="follower-silent",member="2"}': steady(1)},
    ],
    'QuorateLimitReached limit="work"': [
        {'quorate_limit_refusals_total{limit="work"}': growing(1)} | finding
        for finding in of('quorate_finding{name="limit-reached"}', steady(1), steady(0))
    ],
}
"""One of each form of rule; some with a label that the alert has to have."""
RELEASED_FINDINGS = """NoLeader FollowerSilent FollowerLagging LimitReached SlowDisk DiskFilling
SnapshotFailed SnapshotLost ArchiveBehind NearMaxmemory ConnectionsRefused CertificateExpiring"""


def of_the_job(series):
    name, _, labels = series.partition("{")
    return series if "job=" in labels else f'{name}{{job="quorate",{labels or "}"}'


@needs_promtool
def test_configuration_and_rules_are_valid():
    promtool("check", "config", "--lint=all", "--lint-fatal", DEPLOYED / "prometheus.yml")


@needs_promtool
@pytest.mark.parametrize("alert", CASES | FINDING_CASES)
def test_alert_fires_only_when_it_should(alert, tmp_path):
    cases = (CASES | FINDING_CASES)[alert]
    assert len(cases) > 1
    check_alert(alert, cases, tmp_path)


UNSCRAPED_LOSSES = {
    "before the first scrape": {LOST: at_the_end("_", 1, 3)},
    "in a proxy that was scraped only once": {LOST: "_x24 1 stale"},
    "just before a restart": {LOST: "0x24 1 0x4"} | RESTART,
    "just after a restart": {LOST: at_the_end(7, 1, 3)},
    "after a restart, with the same count": {LOST: steady(1)} | RESTART,
    "during a long gap": {LOST: "7x5 stale _x20 8x3"},
    "after a restart during a long gap": {LOST: "7x5 stale _x20 1x3"},
}


@needs_promtool
@pytest.mark.parametrize("when", UNSCRAPED_LOSSES)
def test_lost_element_is_noticed_around_restarts_and_gaps(when, tmp_path):
    check_alert("QuorateProxyLostElement", [UNSCRAPED_LOSSES[when]], tmp_path)


def check_alert(alert, cases, tmp_path):
    """Checks that the alert fires at the end of the first case, and of no other."""
    name, _, label = alert.partition(" ")
    firing = f'ALERTS{{alertname="{name}",alertstate="firing",{label}}}'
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
        for number, case in enumerate(cases)
    ]
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(DEPLOYED / "alerts.yml")], "tests": tests}))
    promtool("test", "rules", path)


@pytest.mark.long
def test_rules_name_metrics_that_exist_and_say_what_to_do():
    queries = [rule["expr"] for group in yaml.safe_load(RULES)["groups"] for rule in group["rules"]]
    assert len(queries) == RULES.count(" action: ") == len(set(ALERTS))
    for query in queries:
        check_names(query)


def test_alerts_are_documented():
    page = (DEPLOYED.parents[1] / "docs/operate/monitoring.md").read_text()
    assert re.findall(r"^\| `(Quorate\w+)`", page, re.MULTILINE) == list(CASES)
    assert [*CASES, *map(alert_name, FINDINGS)] == ALERTS


def test_released_alerts_keep_their_names():
    """Users route and silence alerts by name."""
    assert {f"Quorate{name}" for name in RELEASED_FINDINGS.split()} <= set(ALERTS)
