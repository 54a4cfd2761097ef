"""The tables of `quorate status` on terminals of several widths."""

import io

import pytest
from tests.cli.fake_servers import member, status

from quorate.cli.cluster.status import AskedNode, advice_on_level, describe_builds, print_tables
from quorate.cli.common.terminal import format_bytes, format_share
from quorate.node.findings.definition import format_duration
from quorate.protocol.status import SnapshotProgress

pytestmark = pytest.mark.lowest_versions


def answering(node, client_address, **fields):
    answer = status(node, client_address, **fields)
    return AskedNode(client_address, node, answer, is_reachable=True)


REPORTS = [
    answering(
        1,
        role="leader",
        term=12,
        commit_index=1_234_567,
        last_applied=1_234_567,
        raft_state_bytes=123_456_789,
        snapshot_index=1_234_000,
        snapshot_bytes=119_500_000,
        snapshot_age_ms=150_000,
        snapshot_taking=SnapshotProgress(1_234_567, 12_345_678, None),
        snapshots_sending=(SnapshotProgress(1_234_000, 12_345_678, 119_500_000, to=3),),
        client_address="127.0.0.1:7001",
        pid=4_194_303,
    ),
    AskedNode("127.0.0.1:17002"),
    answering(
        3,
        role="follower",
        term=12,
        commit_index=0,
        last_applied=0,
        raft_state_bytes=100,
        snapshot_index=1_000_000,
        snapshot_bytes=0,
        snapshot_is_lost=True,
        snapshot_has_failed=True,
        snapshot_receiving=SnapshotProgress(1_234_000, 0, 119_500_000),
        client_address="127.0.0.1:7003",
        pid=4_194_304,
    ),
]


def lines(width):
    file = io.StringIO()
    print_tables(REPORTS, file, is_terminal=True, width=width)
    return file.getvalue().splitlines()


def test_the_nodes_fit_into_80_columns():
    assert all(len(line.rstrip()) <= 80 for line in lines(80))
    (leader,) = [line for line in lines(80) if "leader " in line and "7001" in line]
    assert leader.split()[1:] == [
        "leader",
        "12",
        "1234567",
        "1234567",
        "123456789",
        "127.0.0.1:7001",
        "4194303",
    ]
    (gone,) = [line for line in lines(80) if "unreachable" in line]
    assert "127.0.0.1:17002" in gone


def test_the_second_table_has_the_snapshots():
    words = [line.split() for line in lines(80)]
    begin = next(position for position, line in enumerate(words) if "AGE" in line)
    rows = [" ".join(line) for line in words[begin + 2 :]]
    assert rows == [
        "1 1234000 114.0 MiB 2 min taking 1234567: 11.8 MiB",
        "sending 1234000 to node 3: 11.8 of 114.0 MiB",
        "3 1000000 - - lost: waiting for one from the leader",
        "not enough disk space: will try again",
        "receiving 1234000: 0 of 114.0 MiB",
    ]


def test_without_snapshots_there_is_no_table_of_them():
    file = io.StringIO()
    node = answering(1, "a:1", role="leader", snapshot_index=0)
    print_tables([node], file, is_terminal=False)
    assert [line.split()[1] for line in file.getvalue().splitlines()] == ["ROLE", "leader"]


def test_a_lagging_member_adds_a_table_after_the_others():
    def rows(lag_ms):
        file, members = io.StringIO(), (member(1, "a:1"), member(2, "a:2", apply_lag_ms=lag_ms))
        load = {"starved_percent": 3, "throttled_percent": 40, "overload_rejections": 7}
        leader = answering(1, "a:1", role="leader", members=members, **load)
        print_tables([leader, answering(2, "a:2")], file, is_terminal=False)
        return [" ".join(line.split()) for line in file.getvalue().splitlines()]

    assert rows(None) == rows(100) == rows(4200)[:3]
    assert rows(4200)[5:] == ["1 0.0 s 3% 40% 7", "2 4.2 s 0% - 0"]


@pytest.mark.parametrize("width", [40, 60, 80, 200])
def test_nothing_is_cut_off(width):
    # A terminal that is too narrow for a line wraps it.
    text = "\n".join(lines(width))
    assert all(report.client_address in text for report in REPORTS)
    assert all(word in text for word in ("unreachable", "123456789", "4194303", "of 114.0 MiB"))


def test_amounts():
    assert [format_bytes(size) for size in (0, 1023, 1024, 1_500_000, 5 * 2**30)] == [
        "0 B",
        "1023 B",
        "1.0 KiB",
        "1.4 MiB",
        "5.0 GiB",
    ]
    assert format_share(0, 100) == "0 of 100 B"
    assert format_share(50, 100) == "50 of 100 B"
    assert format_share(1024, 3 * 2**20) == "1.0 KiB of 3.0 MiB"
    assert format_share(2 * 2**20, 3 * 2**20) == "2.0 of 3.0 MiB"
    assert [format_duration(seconds * 1000) for seconds in (0, 119, 120, 7199, 7200, 10**6)] == [
        "0 s",
        "119 s",
        "2 min",
        "120 min",
        "2.0 h",
        "11.6 d",
    ]


def report(node, level, latest_level, last_applied=5):
    return status(node, "", last_applied=last_applied, level=level, latest_level=latest_level)


INSTALL = (
    "The cluster has level 1. To use what level 2 adds, install the latest release on node 2, 3, "
    "then run `quorate member raise-level`."
)


@pytest.mark.parametrize(
    ("reports", "advice"),
    [
        ([report(1, 1, 2), report(2, 1, 2)], None),
        ([report(1, 1, 2), report(2, 1, 1), status(3, "")], INSTALL),
        ([report(1, 2, 2), report(2, 1, 2)], None),
        ([report(1, 1, 1), report(2, 1, 1)], None),
        ([report(1, 1, 2, last_applied=0)], None),
        ([], None),
    ],
)
def test_advice_on_the_level(reports, advice):
    assert advice_on_level(reports) == advice


def test_builds_are_named():
    reports = [
        status(node, "", build=build)
        for node, build in enumerate(["compiled", "interpreted", "compiled"], 1)
    ]
    said = "The core is compiled on node 1, 3, and interpreted on node 2."
    assert describe_builds(reports) == f"{said} Install with QUORATE_COMPILE=1 to make it faster."
    assert describe_builds([]) == ""
