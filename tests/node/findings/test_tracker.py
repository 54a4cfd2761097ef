"""When findings begin and end."""

import pytest
from msgspec.structs import replace
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.findings.catalogue import findings_of
from quorate.node.findings.cluster import RESTART_S
from quorate.node.findings.tracker import MAX_ENDS, QUIET_US, FindingTracker


def leader_status(nodes=1):
    cluster = Cluster(nodes)
    cluster.run_until_led()
    cluster.run(SECOND)
    return cluster.leader.node.status()


def unprotected_status():
    return replace(leader_status(), memory_bytes=2**30, data_bytes=1, max_memory=0)


def names(findings):
    return [each.name for each in findings]


def test_a_finding_begins_once_and_ends_once():
    tracker, status = FindingTracker(), unprotected_status()
    tracker.update(status, 0)
    (finding,) = tracker.update(status, 5_000)
    assert (finding.name, finding.age_ms) == ("memory-unprotected", 5)
    assert [change.has_ended for change in tracker.take_changes()] == [False]
    assert tracker.update(replace(status, max_memory=2**20), 6_000) == ()
    assert [change.has_ended for change in tracker.take_changes()] == [True]


@pytest.mark.long
def test_a_finding_that_flaps_ends_in_the_log_only_after_a_calm_time():
    tracker, wrong = FindingTracker(), unprotected_status()
    right = replace(wrong, max_memory=2**20)
    for second in range(0, 3600, 2):
        assert tracker.update(wrong, second * SECOND)
        assert not tracker.update(right, (second + 1) * SECOND)
    changes = [change.has_ended for change in tracker.take_changes()]
    assert changes == [False, True] * MAX_ENDS + [False]
    tracker.update(right, 3600 * SECOND + QUIET_US)
    assert [change.has_ended for change in tracker.take_changes()] == [True]


def test_an_evident_finding_is_told_before_it_is_reported():
    tracker, status = FindingTracker(), replace(leader_status(), role="follower", leader=None)
    assert tracker.update(status, 0) == ()
    assert names(findings_of(status)) == ["no-leader"]
    reported = tracker.update(status, RESTART_S * SECOND)
    assert (
        names(reported) == names(findings_of(replace(status, findings=reported))) == ["no-leader"]
    )


def test_lag_is_measured_in_time_and_not_in_entries():
    status = leader_status(5)

    def reports_with(lag_s):
        tracker = FindingTracker()
        for second in range(100, 200):
            index = second * 100_000
            members = [replace(each, match_index=index) for each in status.members]
            late = next(each for each in members if each.id != status.id)
            members[members.index(late)] = replace(late, match_index=index - lag_s * 100_000)
            indices = dict.fromkeys(("commit_index", "last_index", "durable_index"), index)
            yield names(
                tracker.update(replace(status, members=members, **indices), second * SECOND)
            )

    assert not any(reports_with(lag_s=2))
    assert list(reports_with(lag_s=20))[RESTART_S:] == [["follower-lagging"]] * (100 - RESTART_S)
