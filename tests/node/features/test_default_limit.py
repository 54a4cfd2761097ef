"""The `maxmemory` that a cluster gets without `CONFIG SET`."""

import msgspec
import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.kv.data.reserve import recording_limit
from quorate.node.memory_plan import MemoryPlan
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import Member, NodeId
from quorate.storage.disaster import make_new_cluster
from quorate.wire.announcement import LEVELS, LEVELS_WITHOUT_DRAFT, Levels

MIB = 2**20
SMALL, LARGE = 160 * MIB, 1024 * MIB
SAFE_FOR_SMALL, SAFE_FOR_LARGE = 22 * MIB, 195 * MIB
ALL_LARGE = {1: LARGE, 2: LARGE, 3: LARGE}


def limits(cluster):
    cluster.run_until_led()
    cluster.run(SECOND)
    return {server.node.status().max_memory for server in cluster.up}


def ask(cluster, *words):
    client = cluster.run_until_led().connect()
    client.send(*words)
    cluster.run(SECOND)
    (reply,) = client.take_replies()
    return reply


def restart_all(cluster, **settings):
    cluster.node_settings = msgspec.structs.replace(cluster.node_settings, **settings)
    servers = cluster.up
    for server in servers:
        cluster.crash(server)
    for server in servers:
        cluster.restart(server)


@pytest.mark.parametrize("small", [1, 2, 3])
def test_a_new_cluster_gets_what_its_smallest_voter_survives(small):
    assert limits(Cluster(memories={**ALL_LARGE, small: SMALL})) == {SAFE_FOR_SMALL}


@pytest.mark.parametrize(("levels", "mib"), [(Levels(1, 8), 6124), (LEVELS, 6996)])
def test_a_large_node_holds_more_since_level_9(levels, mib):
    cluster = Cluster(memories=dict.fromkeys((1, 2, 3), 16_384 * MIB), levels=levels)
    assert limits(cluster) == {mib * MIB}


@pytest.mark.parametrize("gib", [12, 16, 64, 512])
def test_the_largest_script_on_a_full_cluster_fits_a_large_node(gib):
    plan = MemoryPlan(gib * 1024 * MIB)
    limit = plan.max_memory
    data, lua = limit * 11 // 8, limit // 4
    recorded = recording_limit(limit, data_bytes=data, level=9)
    assert recorded + lua + plan.extra_log_bytes < (gib - 1) * 1024 * MIB
    assert recording_limit(limit, data_bytes=data, level=8) == 2 * data + limit // 4


def test_level_9_fixes_the_limit_on_old_values():
    """The recorded log cannot show this rule, which needs gigabytes of data."""
    gib = 1024 * MIB
    limits = [recording_limit(8 * gib, data_bytes=size * gib, level=9) for size in (0, 11, 12)]
    assert limits == [13 * gib, 13 * gib, 14 * gib]


def test_an_explicit_log_size_does_not_grow():
    plan = MemoryPlan(LARGE)
    assert plan.fit(NodeSettings()).snapshots.large_snapshot_bytes is not None
    assert plan.fit(NodeSettings(), {"max_raft_state"}).snapshots.large_snapshot_bytes is None


def test_nodes_that_do_not_know_their_memory_propose_nothing():
    assert limits(Cluster()) == {0}


@pytest.mark.parametrize("node", [1, 2, 3])
def test_the_limit_comes_before_a_write_that_has_waited_for_the_first_leader(node):
    cluster = Cluster(memories=dict.fromkeys((1, 2, 3), SMALL))
    client = cluster[node].connect()
    client.send("SETRANGE", "k", 2 * SAFE_FOR_SMALL, "x")
    cluster.run(2 * SECOND)
    (reply,) = client.take_replies()
    assert str(reply).startswith("OOM")


def test_a_founder_that_starts_late_lowers_the_limit():
    cluster = Cluster(memories={**ALL_LARGE, 3: SMALL})
    cluster.crash(cluster[3])
    restart_all(cluster)
    assert ask(cluster, "SET", "k", "v") == b"OK"
    assert limits(cluster) == {SAFE_FOR_LARGE}
    cluster.restart(cluster[3])
    assert limits(cluster) == {SAFE_FOR_SMALL}


@pytest.mark.long
def test_nodes_that_come_back_with_less_memory_change_nothing():
    cluster = Cluster(memories=ALL_LARGE)
    assert limits(cluster) == {SAFE_FOR_LARGE}
    cluster.memories = dict.fromkeys((1, 2, 3), SMALL)
    restart_all(cluster)
    assert limits(cluster) == {SAFE_FOR_LARGE}


def test_an_upgraded_cluster_gets_no_limit():
    cluster = Cluster(memories=ALL_LARGE, levels=Levels(1, 6))
    assert ask(cluster, "SET", "k", "v") == b"OK"
    restart_all(cluster, levels=LEVELS_WITHOUT_DRAFT)
    cluster.run_until_led().node.level.raise_to_latest(cluster.now, leader_address=None)
    assert limits(cluster) == {0}
    assert cluster.leader.node.state.level == LEVELS_WITHOUT_DRAFT.highest


def test_a_small_node_refuses_large_values_only_once_the_level_is_raised():
    cluster = Cluster(1, levels=Levels(1, 6))
    assert ask(cluster, "SET", "k", "v") == b"OK"
    limits = MemoryPlan(96 * MIB).fit(cluster.node_settings).limits
    restart_all(cluster, levels=LEVELS_WITHOUT_DRAFT, limits=limits)
    value = bytes(2 * MIB)
    client = cluster.run_until_led().connect()
    assert ask(cluster, "SET", "k", value) == b"OK"
    ask(cluster, "QUORATE.LEVEL", "RAISE")
    client.send("SET", "k", value)
    cluster.run(SECOND)
    assert "exceeds maximum" in str(client.take_replies()[0])
    assert ask(cluster, "GET", "k") == value
    assert ask(cluster, "CONFIG", "GET", "maxclients") == [b"maxclients", b"629"]


@pytest.mark.parametrize(("size", "limit"), [(MIB, SAFE_FOR_SMALL), (20 * MIB, 0)])
def test_a_recovered_cluster_gets_a_limit_if_that_leaves_room(size, limit):
    cluster = Cluster(1)
    assert ask(cluster, "SETRANGE", "k", size, "x") == size + 1
    cluster.crash(cluster[1])
    member = Member(NodeId(1), "peer:1", "client:1", data_id="new")
    make_new_cluster(cluster[1].disk.files, cluster_id="recovered", member=member)
    cluster.memories = {1: SMALL}
    cluster.restart(cluster[1])
    assert limits(cluster) == {limit}


@pytest.mark.parametrize("chosen", [0, 5 * MIB])
@pytest.mark.long
def test_the_option_overrides_the_default_and_config_set_overrides_both(chosen):
    cluster = Cluster(memories=ALL_LARGE)
    restart_all(cluster, max_memory=chosen)
    assert limits(cluster) == {chosen}
    restart_all(cluster, max_memory=7 * MIB)
    assert limits(cluster) == {7 * MIB}
    assert ask(cluster, "CONFIG", "SET", "maxmemory", chosen) == b"OK"
    restart_all(cluster)
    assert limits(cluster) == {chosen}


def test_an_element_can_be_popped_under_a_low_limit_from_the_option():
    cluster = Cluster(1, memories={1: LARGE})
    restart_all(cluster, max_memory=20 * MIB)
    element = bytes(6 * MIB)
    assert ask(cluster, "RPUSH", "list", element) == 1
    assert ask(cluster, "LPOP", "list") == element


def test_replies_that_are_never_acknowledged_fit_into_a_small_node():
    cluster = Cluster(1, memories={1: SMALL})
    script = "return string.rep('x', 2^21)"
    writes = [("ONCE", ask(cluster, "QUORATE.SESSION"), 1, 0, "EVAL", script, 0) for _ in range(4)]
    assert {len(ask(cluster, *write)) for write in writes} == {2 * MIB}
    assert str(ask(cluster, *writes[0])).startswith("EXECUTED")
    assert len(ask(cluster, *writes[-1])) == 2 * MIB


@pytest.mark.long
@pytest.mark.parametrize("steps", range(8))
def test_a_first_leader_that_ends_early_leaves_no_cluster_without_a_limit(steps):
    cluster = Cluster(memories=ALL_LARGE)
    while not any(server.node.raft.is_leader for server in cluster.up):
        cluster.step(SECOND // 100)
    (leader,) = (server for server in cluster.up if server.node.raft.is_leader)
    for _ in range(steps):
        cluster.step()
    cluster.crash(leader)
    cluster.restart(leader)
    assert ask(cluster, "SET", "k", "v") == b"OK"
    assert limits(cluster) == {SAFE_FOR_LARGE}
