"""The rules by which a process chooses a near node, and gives it up."""

import pytest

from quorate.client.core.engine.nearest import MAX_PAUSE_US, MAX_SAMPLES, PATIENCE_US, NearestNode

MEMBERS = ("leader", "follower")
SECOND = 1_000_000


def measured(leader, follower):
    nearest = NearestNode()
    for server, samples in zip(MEMBERS, (leader, follower), strict=True):
        for distance_us in samples:
            nearest.note_distance(server, distance_us, 0)
    return nearest


def has_moved(nearest, now):
    if (server := nearest.take_trial(MEMBERS, "leader", now)) is not None:
        nearest.note_answer(server, now, is_direct=True)
    return nearest.node == "follower"


@pytest.fixture
def nearest():
    nearest = measured([1000] * 3, [100] * 3)
    assert has_moved(nearest, 0)
    return nearest


@pytest.mark.parametrize(
    ("leader", "follower", "moves"),
    [
        ([600, 600, 600], [100, 9000, 9000], True),
        ([599, 599, 599], [100, 100, 100], False),
        ([9000, 9000, 100], [100, 100, 100], False),
        ([9000, 9000], [100, 100, 100], False),
        ([9000, 9000, 9000], [], False),
        ([40_000] * 3, [30_000] * 3, False),
    ],
)
def test_follower_must_be_clearly_nearer(leader, follower, moves):
    assert has_moved(measured(leader, follower), 0) is moves


@pytest.mark.parametrize(("distance_us", "stays"), [(450, True), (600, False)])
def test_near_node_may_lose_some_of_its_advantage(nearest, distance_us, stays):
    for _ in range(MAX_SAMPLES):
        nearest.note_distance("follower", distance_us, 0)
    nearest.reconsider(MEMBERS, "leader", 0)
    assert has_moved(nearest, MAX_PAUSE_US) is stays


def test_removed_node_is_dropped(nearest):
    nearest.reconsider(("leader",), "leader", 0)
    assert nearest.node is None


def test_only_a_lasting_no_drops_the_near_node(nearest):
    for number, is_direct in enumerate([False, True, False, False]):
        assert nearest.node == "follower"
        nearest.note_answer("follower", number * PATIENCE_US, is_direct=is_direct)
    assert nearest.node is None


def test_pauses_grow_while_the_node_is_unsteady(nearest):
    now, pauses = 0, []
    for steady_s in [0] * 8 + [600]:
        now = dropped_at = now + steady_s * SECOND
        nearest.drop("follower", now)
        while not has_moved(nearest, now):
            now += SECOND
        pauses.append((now - dropped_at) // SECOND)
    assert pauses == [1, 2, 4, 8, 16, 32, 60, 60, 1]
