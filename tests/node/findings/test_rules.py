"""Where the findings about members, level and disk begin."""

import pytest
from msgspec.structs import replace
from tests.node.findings.test_tracker import leader_status, names
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.findings.catalogue import EMBEDDED_ACTIONS, FINDINGS, findings_of
from quorate.node.findings.cluster import CATCH_UP_S
from quorate.node.findings.tracker import FindingTracker
from quorate.node.monitoring.meter import WINDOW_US, DiskMeter
from quorate.protocol.status import ArchiveStatus, DiskStatus, LinkFailure
from quorate.wire.announcement import LEVELS

MIB = 2**20


def lasting(status, seconds=60):
    tracker = FindingTracker()
    tracker.update(status, 0)
    return names(tracker.update(status, seconds * SECOND))


def with_followers(status, *changes):
    """Changes the first followers, one for each dict."""
    own = [member for member in status.members if member.id == status.id]
    others = [member for member in status.members if member.id != status.id]
    changed = [replace(member, **each) for member, each in zip(others, changes, strict=False)]
    return replace(status, members=(*own, *changed, *others[len(changed) :]))


DOWN, LEARNER = {"is_in_touch": False}, {"votes": False}


@pytest.mark.long
@pytest.mark.parametrize(
    ("nodes", "changes", "action"),
    [
        (1, [], None),
        (2, [], "add a third"),
        (3, [], None),
        (3, [LEARNER], "quorate member promote"),
        (3, [LEARNER | {"is_promoting": True}], None),
        (3, [DOWN], "stop no other node"),
        (4, [], None),
        (4, [LEARNER | {"is_promoting": True}, DOWN], "stop no other node"),
        (4, [LEARNER | DOWN], None),
        (4, [DOWN], "stop no other node"),
        (5, [DOWN], None),
        (5, [DOWN, DOWN], "stop no other node"),
    ],
)
def test_spare_voters(nodes, changes, action):
    status = with_followers(leader_status(nodes), *changes)
    actions = [each.action for each in findings_of(status) if each.name == "no-spare-voter"]
    assert [action in each for each in actions] == ([] if action is None else [True])


def test_a_snapshot_transfer_is_a_finding_only_if_it_does_not_end():
    status = with_followers(leader_status(3), {"match_index": 0, "is_far_behind": True})
    assert lasting(status) == []
    assert lasting(status, 600) == ["follower-lagging"]


def test_a_large_entry_on_a_slow_line_stalls_nothing():
    status = leader_status(3)
    status = replace(status, last_index=status.last_index + 1)
    assert lasting(status) == ["writes-stalled"]
    assert lasting(replace(status, is_moving_large_message=True)) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("offered", "found"), [(LEVELS.highest, ["level-not-raised"]), (6, []), (None, [])], ids=str
)
def test_the_level_is_no_finding_during_an_upgrade(offered, found):
    status = replace(leader_status(3), level=6)
    assert lasting(with_followers(status, {"latest_level": offered})) == found


@pytest.mark.long
def test_an_embedded_node_without_an_admin_port_is_told_how_to_raise_the_level():
    status = replace(leader_status(3), level=6, is_embedded=True, client_address="")
    (finding,) = findings_of(status)
    assert "`raise_level()`" in finding.action
    assert "admin=" not in finding.action


@pytest.mark.parametrize(
    ("durations_ms", "size", "is_slow"),
    [
        pytest.param([1] * 1000 + [200] * 20, 100, True, id="has become slow"),
        pytest.param([2000, *[1] * 1000] * 10, 100, True, id="stalls again and again"),
        pytest.param([200] * 20 + [1] * 100, 100, False, id="has recovered"),
        pytest.param([4000], 100, False, id="one stall"),
        pytest.param([150] * 5, 100, False, id="a few writes at a busy start"),
        pytest.param([600] * 50, 64 * MIB, False, id="large values"),
    ],
)
def test_slow_disks(durations_ms, size, is_slow):
    meter, now = DiskMeter(), 0
    for duration_ms in durations_ms:
        meter.begin_write(size, now)
        now += duration_ms * 1000
        meter.end_write(now)
    status = leader_status()
    assert lasting(replace(status, disk=meter.describe(None, now))) == ["slow-disk"] * is_slow
    assert lasting(replace(status, disk=meter.describe(None, now + WINDOW_US))) == []


def test_one_slow_sync_is_no_hang():
    """After 2 s, `/readyz` failed and said that the write had taken 5 s."""
    status = leader_status()
    assert findings_of(replace(status, disk=DiskStatus(log_wait_ms=3000))) == ()
    assert lasting(replace(status, disk=DiskStatus(log_wait_ms=5000))) == ["disk-hangs"]


def shedding_follower(**changes):
    return replace(leader_status(3), role="follower", obstacle="unconfirmed", **changes)


@pytest.mark.long
def test_a_node_that_sheds_its_clients_has_one_finding():
    assert lasting(shedding_follower()) == ["reads-stalled"]
    assert lasting(shedding_follower(leader=None)) == ["no-leader"]
    assert lasting(shedding_follower(snapshot_is_lost=True)) == ["snapshot-lost"]
    assert findings_of(shedding_follower()) == (), "its leader may be just back"


def test_a_node_without_a_leader_says_that_a_new_cluster_needs_all_members():
    (finding,) = findings_of(shedding_follower(leader=None, last_index=0))
    assert "all if the cluster is new" in finding.action


@pytest.mark.long
@pytest.mark.parametrize("changes", [{"is_replaying": True}, {"last_applied": 0}, {"members": ()}])
def test_a_node_that_catches_up_is_a_finding_only_if_that_does_not_end(changes):
    assert lasting(shedding_follower(**changes)) == []
    assert lasting(shedding_follower(**changes), CATCH_UP_S) == ["reads-stalled"]


@pytest.mark.long
def test_a_member_that_keeps_crashing_and_returns_at_once():
    cluster = Cluster(3)
    cluster.run_until_led()
    node = cluster.leader.node
    peer = node.status().links[0].to

    def restart():
        node.overview.link_made(peer)
        for _attempt in range(10):
            node.overview.link_failed(peer, "Connection refused", LinkFailure.PORT_CLOSED)
        node.overview.link_made(peer)
        cluster.run(SECOND)
        return names(node.status().findings)

    assert [restart() for _ in range(6)] == [[]] * 4 + [["member-flapping"]] * 2
    cluster.run(600 * SECOND)
    assert restart() == []


@pytest.mark.long
@pytest.mark.parametrize(("period_s", "is_behind"), [(1, True), (30, True), (60, False)])
def test_archive_with_a_longer_period_may_lag_longer(period_s, is_behind):
    archive = ArchiveStatus(
        "s3://b", 1, 130_000, is_writer=False, trouble="", period_ms=period_s * 1000
    )
    status = replace(leader_status(3), archive=archive)
    assert ("archive-behind" in lasting(status)) == is_behind


def test_advice_fits_an_embedded_node():
    status = with_followers(leader_status(3), DOWN, {"answer_ms": 10**6})
    status = replace(status, is_embedded=True, client_address="")
    tracker = FindingTracker()
    tracker.update(status, 0)
    actions = {each.name: each.action for each in tracker.update(status, 60 * SECOND)}
    assert "settings.raft.election_timeout_us" in actions["follower-slow"]
    assert actions["follower-silent"].endswith("needs nodes that were started with admin=)")
    assert set(EMBEDDED_ACTIONS) <= {finding.name for finding in FINDINGS}


@pytest.mark.parametrize(
    ("changes", "is_found"),
    [
        ({}, False),
        ({"client_sockets": ("127.0.0.1:1",), "peer_sockets": ("[::1]:2",)}, False),
        ({"client_sockets": ("127.0.0.1:1", "192.0.2.1:1")}, True),
        ({"peer_sockets": ("[::]:2",)}, True),
        ({"peer_sockets": ("[::]:2",), "build": "compiled"}, False),
    ],
)
def test_an_interpreted_core_counts_only_beyond_loopback(changes, is_found):
    assert ("core-interpreted" in lasting(replace(leader_status(1), **changes))) == is_found
