"""When findings begin and end."""

from msgspec.structs import replace
from tests.node.cluster import Cluster

from quorate.node.findings.catalogue import FINDINGS, findings_of
from quorate.node.findings.tracker import FindingTracker


def unprotected_status():
    status = Cluster(1).servers[1].node.status()
    return replace(status, memory_bytes=2**30, data_bytes=1, max_memory=0)


def test_names_are_unique():
    assert len({each.name for each in FINDINGS}) == len(FINDINGS)


def test_a_finding_begins_once_and_ends_once():
    tracker, status = FindingTracker(), unprotected_status()
    tracker.update(status, 0)
    (finding,) = tracker.update(status, 5_000)
    assert (finding.name, finding.age_ms) == ("memory-unprotected", 5)
    assert [change.has_ended for change in tracker.take_changes()] == [False]
    assert tracker.update(replace(status, max_memory=2**20), 6_000) == ()
    assert [change.has_ended for change in tracker.take_changes()] == [True]


def test_the_status_of_an_earlier_release_is_checked_by_its_reader():
    status = replace(unprotected_status(), findings=None)
    assert [each.name for each in findings_of(status)] == ["memory-unprotected"]
