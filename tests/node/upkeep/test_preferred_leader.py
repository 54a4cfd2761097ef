"""Leadership returns to preferred members, ever more slowly, and not while that is suspended."""

import pytest
from msgspec.structs import replace
from tests.node.memory_cluster import SECOND, Cluster

from quorate.kv.formats import short_writes
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import AppendEntries
from quorate.replica.state_machine import NewHistory
from quorate.wire.announcement import FEATURES, LEVELS, RELEASE_PREFIX, Levels

pytestmark = pytest.mark.long

WAIT = 4 * SECOND
CHECKS = 5 * SECOND
"""For the checks that begin and end a wait."""


def ask(cluster, *words):
    client = cluster.leader.connect()
    client.send(*words)
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def member(cluster, *words):
    return ask(cluster, "QUORATE.MEMBER", *words)


def reboot_all(cluster):
    for server in cluster.up:
        cluster.reboot(server)
    cluster.run_until_led()
    cluster.run(SECOND)


def start(wait_us=WAIT):
    """Returns a cluster, and the follower that it prefers."""
    cluster = Cluster(features=FEATURES, has_offers=True)
    cluster.node_settings = replace(cluster.node_settings, preference_wait_us=wait_us)
    reboot_all(cluster)
    preferred = cluster.followers[0]
    assert member(cluster, "PREFER", preferred.id) == b"OK"
    return cluster, preferred


def preference(cluster):
    return cluster.leader.node.status().preference


def check_returns(cluster, preferred, wait_us=WAIT):
    cluster.run(wait_us)
    assert cluster.leader is not preferred
    cluster.run(CHECKS)
    assert cluster.leader is preferred


def check_stays(cluster, obstacle):
    term = cluster.leader.raft.current_term
    cluster.run(WAIT + CHECKS)
    assert cluster.leader.raft.current_term == term
    assert obstacle in preference(cluster).obstacle


def test_the_wait_doubles_after_a_crash_and_after_a_handover():
    cluster, preferred = start()
    check_returns(cluster, preferred)
    cluster.crash(preferred)
    cluster.run_until_led()
    check_stays(cluster, f"node {preferred.id} does not answer")
    cluster.restart(preferred)
    check_returns(cluster, preferred, 2 * WAIT)
    preferred.feed(lambda node: node.transfer_leadership(cluster.now))
    check_returns(cluster, preferred, 4 * WAIT)


def test_a_long_leadership_resets_the_wait():
    cluster, _ = start(SECOND // 16)
    cluster.run(CHECKS + 4 * SECOND)
    assert preference(cluster).attempts == (1,)
    cluster.run(CHECKS + 4 * SECOND)
    assert preference(cluster).attempts == (0,)


def test_a_restart_between_two_checks_begins_the_wait_again():
    cluster, preferred = start()
    cluster.run(WAIT)
    cluster.reboot(preferred)
    check_returns(cluster, preferred)


def test_a_member_that_gets_no_entries_does_not_lead():
    cluster, preferred = start()
    cluster.loses = lambda p: (
        p.to == preferred.id and isinstance(p.message, AppendEntries) and p.message.entries
    )
    ask(cluster, "QUORATE.COMPARE")
    check_stays(cluster, "has not been seen to keep up")
    assert preference(cluster).attempts == (0,)


def test_a_manual_transfer_suspends_it_through_snapshots_and_restarts():
    cluster, preferred = start()
    assert member(cluster, "TRANSFER", cluster.followers[1].id) == b"OK"
    cluster.run(SECOND)
    for server in cluster.up:
        server.connect().send("QUORATE.SNAPSHOT")
    cluster.run(SECOND)
    assert all(server.raft.snapshot.index == server.raft.last_index for server in cluster.up)
    cluster.crash(preferred)
    reboot_all(cluster)
    cluster.restart(preferred)
    check_stays(cluster, f"8 min after a manual transfer; `quorate member prefer {preferred.id}`")
    member(cluster, "PREFER", preferred.id)
    check_returns(cluster, preferred)


def test_the_suspension_ends_by_itself():
    cluster, preferred = start(SECOND // 12)
    member(cluster, "TRANSFER", cluster.followers[1].id)
    check_returns(cluster, preferred, 10 * SECOND)


@pytest.mark.parametrize(("version", "level"), [("1.2.4", 0), ("1.2.3", 1)])
def test_an_upgrade_suspends_it(version, level):
    cluster, preferred = start()
    other = cluster.followers[1]
    cluster.features = (*FEATURES, RELEASE_PREFIX + version)
    other.node.level.levels = Levels(1, LEVELS.highest + level)
    other.greet(cluster.leader)
    check_stays(cluster, "same release")
    cluster.features = (*FEATURES, RELEASE_PREFIX + "1.2.3")
    cluster.reboot(other)
    check_returns(cluster, preferred)


@pytest.mark.parametrize("spoiled", [slice(1, 2), slice(2)], ids=["quarantine", "undecided"])
def test_differing_replicas_suspend_it(spoiled):
    cluster, _ = start()
    for server in cluster.followers[spoiled]:
        server.node.state.machine.apply(
            short_writes.encode_command([b"SET", b"k", b"x" * server.id])
        )
    ask(cluster, "APPEND", "k", "x")
    check_stays(cluster, "replicas differ")


def test_a_removed_member_stays_named_until_the_preference_is_replaced():
    cluster, preferred = start()
    assert member(cluster, "REMOVE", preferred.id) == b"OK"
    check_stays(cluster, "is no longer a member")
    assert member(cluster, "PREFER") == b"OK"
    assert preference(cluster) is None


def test_restored_and_recovered_clusters_prefer_no_member():
    cluster, _ = start()
    cluster.run(SECOND)
    restored, recovered = (server.node.state for server in cluster.followers)
    assert restored.preference == recovered.preference != b""
    index, history = restored.last_applied + 1, NewHistory(1)
    restored.begin_new_history(history, index=index, term=9)
    recovered.apply(Entry(index, 9, recovered.time_ms, EntryKind.CONFIGURATION, history.encode()))
    assert restored.preference == recovered.preference == b""


def test_only_voters_can_be_preferred(cluster):
    cluster.add(4)
    assert member(cluster, "ADD", 4, "peer:4", "client:4", "d4", "LEARNER") == b"OK"
    assert "node 4 is a learner" in str(member(cluster, "PREFER", 1, 4))
    assert "there is no member 5" in str(member(cluster, "PREFER", 5))
    assert preference(cluster) is None


@pytest.mark.parametrize("levels", [Levels(1, 7)])
def test_it_needs_level_8(cluster):
    assert "needs level 8" in str(member(cluster, "PREFER", 1))
