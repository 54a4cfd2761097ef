"""When a slow or overloaded cluster has a finding."""

from functools import cache

import pytest
from msgspec.structs import replace
from tests.node.findings import test_tracker
from tests.node.findings.test_rules import DOWN, with_followers
from tests.node.findings.test_tracker import names
from tests.node.memory_cluster import SECOND

from quorate.admin.explanation import explanation
from quorate.node.calls.refusals import RECENT_US, Refusals
from quorate.node.findings.tracker import FindingTracker
from quorate.node.monitoring.load import LoadMeter
from quorate.protocol.status import DiskStatus

leader_status = cache(test_tracker.leader_status)


def reported(status):
    tracker = FindingTracker()
    tracker.update(status, 0)
    return {each.name: each for each in tracker.update(status, 60 * SECOND)}


def watch(*, cycle_ms, unavailable_ms, cpu_share):
    """Yields the findings of a leader whose event loop is unavailable at each cycle's start."""
    meter, tracker, now = LoadMeter(), FindingTracker(), 0
    for _ in range(120):
        meter.sample(now, worked_us=int(now * cpu_share), is_throttling=False)
        status = replace(leader_status(3), starved_percent=meter.starved_percent)
        yield names(tracker.update(status, now))
        now = meter.due_at + max(1000, unavailable_ms * 1000 - meter.due_at % (cycle_ms * 1000))


@pytest.mark.long
@pytest.mark.parametrize(
    ("cycle_ms", "unavailable_ms", "cpu_share", "is_starved"),
    [
        pytest.param(100, 87, 0.125, True, id="a quota"),
        pytest.param(24, 21, 0.125, True, id="seven neighbours"),
        pytest.param(1000, 875, 0.125, True, id="long stops"),
        pytest.param(100, 0, 0.01, False, id="idle"),
        pytest.param(50, 50, 0.95, False, id="busy"),
        pytest.param(7000, 7000, 1, False, id="busy with very long turns"),
        pytest.param(100, 25, 0.75, False, id="a generous quota"),
        pytest.param(10**6, 60_000, 0, False, id="suspended once"),
    ],
)
def test_starved_leaders(cycle_ms, unavailable_ms, cpu_share, is_starved):
    seen = list(watch(cycle_ms=cycle_ms, unavailable_ms=unavailable_ms, cpu_share=cpu_share))
    assert seen[-1] == ["leader-starved"] * is_starved
    assert seen == sorted(seen), "it never ends"


def test_starvation_near_the_threshold_does_not_flap():
    tracker = FindingTracker()
    percents = [45, 45, 55, 45, 55, 55, 45, 25, 55, 10, 45]
    seen = [
        len(tracker.update(replace(leader_status(3), starved_percent=percent), n * 20 * SECOND))
        for n, percent in enumerate(percents)
    ]
    assert seen == [0, 0, 0, 0, 0, 1, 1, 1, 1, 0, 0]


SLOW = {"starved_percent": 80, "disk": DiskStatus(slow_writes=20, slow_ms=4000, recent_writes=20)}


@pytest.mark.long
@pytest.mark.parametrize("name", ["leader-starved", "slow-disk"])
def test_a_slow_leader_should_hand_over_if_another_voter_answers(name):
    status = replace(leader_status(3), **SLOW)
    finding = reported(status)[name]
    assert "`quorate member transfer`" in finding.action
    assert not any((finding.prevents_serving, finding.prevents_restart, finding.prevents_failover))
    assert "transfer" not in reported(with_followers(status, DOWN, DOWN))[name].action
    assert "transfer" not in reported(replace(leader_status(1), **SLOW))[name].action


def test_a_slow_follower_has_nothing_to_hand_over():
    (finding,) = reported(replace(leader_status(3), role="follower", **SLOW)).values()
    assert finding.name == "slow-disk"
    assert "waits for a CPU" in finding.cause
    assert "transfer" not in finding.action


@pytest.mark.parametrize(("throttled_s", "is_found"), [(2, False), (8, True)])
def test_throttling_is_a_finding_if_it_is_usual(throttled_s, is_found):
    """Two equally slow followers had no lag against the majority, and nothing was wrong."""
    meter = LoadMeter()
    while (now := meter.due_at) < 30 * SECOND:
        meter.sample(now, worked_us=0, is_throttling=now // SECOND % 10 < throttled_s)
    status = with_followers(leader_status(3), {"apply_lag_ms": 480}, {"apply_lag_ms": 700})
    found = reported(replace(status, throttled_percent=meter.throttled_percent))
    assert list(found) == ["writes-throttled"] * is_found
    assert all("is 0.5 s behind" in each.cause for each in found.values())


@pytest.mark.parametrize(("lag_ms", "text"), [(300, "nothing is wrong"), (4200, "4.2 s behind")])
def test_explain_names_a_follower_that_lags(lag_ms, text):
    lines, serves = explanation([with_followers(leader_status(3), {"apply_lag_ms": lag_ms})])
    assert serves
    assert text in lines[-1]


def test_rejections_for_overload_are_reported_for_a_while():
    refusals = Refusals()
    refusals.add_overload(0, 3)
    assert refusals.count_recent_overload(0) == 3
    refusals.add_overload(SECOND, 4)
    status = replace(leader_status(3), overload_rejections=refusals.count_recent_overload(SECOND))
    assert "rejected 7 requests" in reported(status)["requests-rejected"].cause
    assert refusals.count_recent_overload(SECOND + RECENT_US) == 0
