"""The statistics of a run, its report and its page."""

import re

import msgspec
import pytest
from tests.support.pages import browse, data_of
from tests.verification.torture.histories import HistoryBuilder

from quorate.checker import Kind
from quorate.raft.configuration import NodeId
from quorate.verification.torture.cluster import MAX_OPEN_FILES, ProcessUsage
from quorate.verification.torture.faults import InjectedFault
from quorate.verification.torture.history import CallStatus, FinishedCall
from quorate.verification.torture.report import (
    BUCKETS,
    TortureResult,
    TortureSettings,
    compute_statistics,
    render_page,
    render_text,
)

SECOND = 1_000_000


def call(at_s, kind=Kind.APPEND, status=CallStatus.ACKNOWLEDGED):
    return FinishedCall("redis-py-1", int(at_s * SECOND), 3_000, kind, status)


def fault(kind, started_s, ended_s):
    return InjectedFault(kind, int(started_s * SECOND), int(ended_s * SECOND), ["</script>"])


CALLS = [
    *(call(tenth / 10) for tenth in range(100)),
    *(call(13 + tenth / 10) for tenth in range(70)),
    call(11, Kind.GET),
    call(11, status=CallStatus.UNKNOWN),
    call(12, status=CallStatus.NOT_EXECUTED),
]
FAULTS = [fault("pause", 2, 4), fault("kill -9", 9.5, 12), fault("pause", 17, 17.5)]


@pytest.fixture
def result(tmp_path):
    return TortureResult(
        settings=TortureSettings(seconds=20, nodes=3, seed=7, directory=tmp_path),
        started=0,
        statistics=compute_statistics(CALLS, FAULTS, 0, 20 * SECOND),
        faults=tuple(FAULTS),
        check=HistoryBuilder().append(b"a.1;", 0, 10).check(b"a.1;"),
        resent=5,
        transactions=0,
        recovery_s=0.5,
        longest_stall_s=0.25,
        usage=(ProcessUsage(NodeId(1), 40 * 2**20, 30),),
        errors=(),
    )


def test_statistics():
    statistics = compute_statistics(CALLS, FAULTS, 0, 20 * SECOND)
    assert statistics.acknowledged == 171
    assert statistics.reads == 1
    assert statistics.statuses[CallStatus.UNKNOWN] == 1
    (client,) = statistics.clients
    assert (client.kind, client.acknowledged, client.latency.p99) == ("redis-py", 171, 3.0)
    assert 0.3 < statistics.availability < 0.5  # ten calls per second, twenty buckets
    assert statistics.longest_gap_s == pytest.approx(3.1, abs=1e-4)  # a read does not end it
    assert len(statistics.buckets) == BUCKETS
    calls = sum(b.acknowledged for b in statistics.buckets) * statistics.bucket_s
    assert calls == pytest.approx(171, rel=0.01)


def test_fault_statistics():
    kill, pause = compute_statistics(CALLS, FAULTS, 0, 20 * SECOND).faults
    assert (kill.kind, kill.count, kill.longest_s) == ("kill -9", 1, 2.5)
    assert kill.longest_gap_s == pytest.approx(3.1, abs=1e-4)
    assert kill.alone_gap_s == kill.longest_gap_s
    assert (pause.kind, pause.count, pause.longest_s) == ("pause", 2, 2.0)
    assert pause.longest_gap_s == pytest.approx(0.1, abs=1e-4)
    assert pause.alone_gap_s == pytest.approx(0.1, abs=1e-4)


def test_overlapping_faults():
    faults = [fault("pause", 2, 4), fault("delays", 3, 12), fault("pause", 17, 17.5)]
    delays, pause = compute_statistics(CALLS, faults, 0, 20 * SECOND).faults
    assert delays.alone_gap_s is None
    assert delays.longest_gap_s == pytest.approx(3.1, abs=1e-4)
    assert pause.alone_gap_s == pytest.approx(0.1, abs=1e-4)


def test_report_of_a_passed_run(result):
    text = render_text(result)
    for line in (
        r"3 nodes, seed 7, 20 s, 3 faults",
        r" 171  calls acknowledged \(170 writes\)",
        r" 1  calls reported as not executed",
        r" 1  calls of unknown outcome",
        r" 5  commands that redis-py has retried",
        r"redis-py +171 acknowledged: p50 3\.0 ms, p99 3 ms, longest 3 ms",
        r"longest time without an acknowledged write: 3\.10 s",
        r"itself was stalled: 0\.25 s",
        r"node 1 used at most 40\.0 MiB of memory and 30 open files",
        r"pause +2 +2\.0 s +0\.10 s +0\.10 s",
        r" 0  lost",
        r"PASSED: linearizable",
    ):
        assert re.search(line, text), line
    assert result.has_passed


def test_report_of_a_failed_run(result):
    for changes, line in (
        ({"check": HistoryBuilder().append(b"a.1;", 0, 10).check(b"")}, r" 1  lost.*b'a\.1;'"),
        ({"errors": ("node 2 has ended: why",)}, "node 2 has ended: why"),
        ({"usage": (ProcessUsage(NodeId(1), 1, MAX_OPEN_FILES + 1),)}, "201 open files: TOO MUCH"),
        ({"statistics": compute_statistics([], [], 0, SECOND)}, " 0  calls acknowledged"),
    ):
        failed = msgspec.structs.replace(result, **changes)
        assert not failed.has_passed
        assert re.search(line, render_text(failed)), line
        assert "FAILED" in render_text(failed)
        assert "PASSED" not in render_text(failed)


def test_page_is_complete_and_loads_nothing(result):
    page = render_page(result)
    data = data_of(page)
    assert data["passed"] is True
    assert data["report"] == render_text(result)
    assert [(b["kind"], b["begin"], b["end"]) for b in data["bands"]] == [
        ("pause", 2, 4),
        ("kill -9", 9.5, 12),
        ("pause", 17, 17.5),
    ]
    assert len(data["buckets"]) == BUCKETS
    assert page.count("</script>") == 1
    assert set(re.findall(r"https?://[^\"']+", page)) == {"http://www.w3.org/2000/svg"}
    assert not re.search(r"\b(src|href)=|@import|url\(", page)


@pytest.mark.long
def test_browser_draws_the_page(result, tmp_path):
    document = browse(render_page(result), tmp_path)
    assert document.count('<rect class="bar"') == 3
    assert document.count('<rect class="band"') == 3 * 3
    assert len(re.findall(r'<path class="(?:p50|p99|longest)" d="M', document)) == 3
    assert '<path class="acknowledged" d="M' in document
    assert "PASSED" in document
