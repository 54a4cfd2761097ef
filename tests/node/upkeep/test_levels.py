"""How a cluster gets its level, and what it can do there."""

import msgspec
import pytest
from tests.node.memory_cluster import LEVEL_1, SECOND, Cluster

from quorate.raft.messages import AppendEntries, AppendEntriesAnswer
from quorate.replica.replicated_state import UnknownLevelError
from quorate.replica.settings import SnapshotSettings
from quorate.wire.announcement import LEVELS_WITHOUT_DRAFT, Levels

LATEST = LEVELS_WITHOUT_DRAFT.highest
PREVIOUS = LATEST - 1
DRAFT = Levels(1, LATEST, draft=1)


def use_levels(cluster, levels):
    """Lets nodes that start from now on know these levels."""
    cluster.node_settings = msgspec.structs.replace(cluster.node_settings, levels=levels)


def restart(cluster, server):
    cluster.crash(server)
    cluster.restart(server)
    cluster.run_until_led()
    cluster.run(SECOND)


def ask(cluster, client, *words):
    client.send(*words)
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def levels(cluster):
    return {server.node.state.level for server in cluster.up}


@pytest.fixture
def cluster():
    """A cluster of level 1, with data."""
    cluster = Cluster(
        levels=LEVEL_1, snapshots=SnapshotSettings(max_raft_state=4096, part_bytes=1024)
    )
    client = cluster.run_until_led().connect()
    cluster.settle()
    for number in range(200):
        ask(cluster, client, "SET", f"key-{number}", "value" * 5)
    return cluster


def test_new_cluster_has_latest_level():
    cluster = Cluster()
    client = cluster.run_until_led().connect()
    cluster.settle()
    assert levels(cluster) == {LATEST}
    assert ask(cluster, client, "SET", "k", "1", "EX", "100") == b"OK"
    assert ask(cluster, client, "SET", "k", "1", "NX") is None
    assert ask(cluster, client, "INCRBY", "k", "2") == 3
    assert ask(cluster, client, "SELECT", "3") == b"OK"
    assert ask(cluster, client, "GET", "k") is None
    assert ask(cluster, client, "SET", "k", "other") == b"OK"
    assert ask(cluster, client, "SELECT", "0") == b"OK"
    assert ask(cluster, client, "GET", "k") == b"3"


def test_new_cluster_does_not_wait_for_a_member():
    cluster = Cluster(levels=LEVEL_1)
    cluster.crash(cluster[3])
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    for node in (1, 2):
        cluster.reboot(cluster[node])
    cluster.run_until_led()
    cluster.run(SECOND)
    assert levels(cluster) == {LATEST}


@pytest.mark.long
def test_new_cluster_keeps_out_no_member_that_is_connected():
    cluster = Cluster(levels=LEVEL_1)
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    for node in (1, 2):
        cluster.reboot(cluster[node])
    leader = cluster.run_until_led()
    cluster.run(SECOND)
    assert leader.id != 3
    assert levels(cluster) == {1}
    for server in cluster.up:
        assert "unknown command" in str(ask(cluster, server.connect(), "INCRBY", "n", "1"))


@pytest.fixture
def unused():
    """A cluster of level 1 without data."""
    cluster = Cluster(levels=LEVEL_1)
    cluster.run_until_led()
    cluster.run(SECOND)
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    return cluster


@pytest.mark.parametrize("last", [1, 2, 3])
@pytest.mark.long
def test_unused_cluster_gets_the_level_when_the_last_member_has_it(unused, last):
    for node in {1, 2, 3} - {last}:
        restart(unused, unused[node])
    assert levels(unused) == {1}
    restart(unused, unused[last])
    assert levels(unused) == {LATEST}


def test_silent_member_may_have_the_earlier_release(unused):
    """It may have been downgraded since it announced the level."""
    restart(unused, unused[1])
    restart(unused, unused[3])
    unused.crash(unused[3])
    unused.run(SECOND)
    assert unused.run_until_led().node.level.latest_of(3) == LATEST
    restart(unused, unused[2])
    assert levels(unused) == {1}
    unused.restart(unused[3])
    unused.run(SECOND)
    assert levels(unused) == {LATEST}


def test_first_commands_wait_until_the_level_is_committed():
    cluster = Cluster()
    cluster.holds = lambda packet: isinstance(packet.message, AppendEntriesAnswer)
    cluster.run_until_led()
    cluster.settle()
    clients = [server.connect() for server in cluster.up]
    for client in clients:
        client.send("SET", "k", "v", "EX", "100")
    cluster.settle()
    assert levels(cluster) == {1}
    cluster.release()
    cluster.run(SECOND)
    assert [client.take() for client in clients] == [b"+OK\r\n"] * 3


@pytest.mark.long
@pytest.mark.parametrize("writes", [0, 200])
def test_commands_wait_until_the_log_is_applied(writes):
    snapshots = SnapshotSettings(max_raft_state=4096, part_bytes=1024)
    cluster = Cluster(snapshots=snapshots)
    cluster.run_until_led()
    cluster.run(SECOND)
    server = cluster.followers[0]
    assert ask(cluster, server.connect(), "SET", "k", "v", "EX", "100") == b"OK"
    for number in range(writes):
        ask(cluster, server.connect(), "SET", number, "value" * 5)
    cluster.run(SECOND)
    assert bool(server.node.raft.log_start.index) == bool(writes)
    cluster.crash(server)
    cluster.restart(server)
    client = server.connect()
    client.send("TTL", "k")
    client.send("SELECT", "3")
    client.send("INCRBY", "n", "1")
    cluster.run(SECOND)
    left_s, *others = client.take_replies()
    assert 95 < left_s <= 100
    assert others == [b"OK", 1]


def test_log_of_level_1_has_no_dates():
    cluster = Cluster(levels=LEVEL_1)
    cluster.run_until_led()
    assert cluster.leader.node.raft.entry_at(1).data == b""


@pytest.mark.long
def test_commands_wait_for_the_first_leader():
    cluster = Cluster()
    client = cluster[1].connect()
    client.send("SET", "k", "v", "EX", "100")
    cluster.settle()
    cluster.run_until_led()
    cluster.run(SECOND)
    assert client.take() == b"+OK\r\n"


def test_commands_wait_on_a_follower_that_has_only_the_first_entry():
    """The second one sets the level. Between both, commands were answered `unknown command`."""
    cluster = Cluster()
    cluster.holds = lambda packet: isinstance(packet.message, AppendEntries)
    while not cluster.held:
        cluster.run(SECOND // 100)
    packet = next(each for each in cluster.held if each.message.entries)
    first = msgspec.structs.replace(packet.message, entries=packet.message.entries[:1])
    cluster.hand_over(msgspec.structs.replace(packet, message=first))
    cluster.settle()
    client = cluster[packet.to].connect()
    client.send("SADD", "set", "member")
    cluster.settle()
    cluster.release()
    cluster.run(SECOND)
    assert client.take_replies() == [1]


@pytest.mark.long
def test_operator_raises_the_level(cluster):
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    for server in list(cluster.up):
        restart(cluster, server)
    assert levels(cluster) == {1}
    client = cluster.leader.connect()
    assert "unknown command" in str(ask(cluster, client, "INCRBY", "n", "1"))
    assert ask(cluster, client, "QUORATE.LEVEL", "RAISE") == b"OK"
    cluster.run(SECOND)
    assert levels(cluster) == {LATEST}
    assert ask(cluster, client, "DBSIZE") == 200
    assert ask(cluster, client, "INCRBY", "n", "1") == 1
    cluster.run(SECOND)
    assert len({server.node.state.digest() for server in cluster.up}) == 1
    for number in range(200):
        ask(cluster, client, "SET", f"key-{number}", "again", "EX", "1000")
    for server in list(cluster.up):
        restart(cluster, server)
    assert levels(cluster) == {LATEST}
    assert all(server.node.raft.snapshot.index for server in cluster.up)
    assert len({server.node.state.digest() for server in cluster.up}) == 1


def test_nothing_to_raise():
    cluster = Cluster()
    cluster.run_until_led()
    cluster.run(SECOND)
    for server in list(cluster.up):  # now no two clocks agree
        server.clock.unix_error_ms = server.id * 60_000
        restart(cluster, server)
    reply = ask(cluster, cluster.leader.connect(), "QUORATE.LEVEL", "RAISE")
    assert reply == b"The cluster has the latest level"


@pytest.mark.long
def test_write_is_repeated_after_the_level_was_raised(cluster):
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    for server in list(cluster.up):
        restart(cluster, server)
    client = cluster.leader.connect()
    write = ("ONCE", ask(cluster, client, "QUORATE.SESSION"), 1, 0, "APPEND", "new", "abc")
    assert ask(cluster, client, *write) == 3
    assert ask(cluster, client, "QUORATE.LEVEL", "RAISE") == b"OK"
    cluster.run(SECOND)
    assert levels(cluster) == {LATEST}
    assert ask(cluster, client, *write) == 3
    assert ask(cluster, client, "GET", "new") == b"abc"


@pytest.mark.long
def test_member_that_is_behind(cluster):
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    for node in (1, 2):
        restart(cluster, cluster[node])
    cluster.isolate(3)
    leader = cluster.run_until_led() if cluster.leader.id != 3 else cluster[1]
    while leader.id == 3 or not leader.node.raft.is_leader:
        cluster.run(SECOND)
        leader = cluster.leader
    reply = ask(cluster, leader.connect(), "QUORATE.LEVEL", "RAISE")
    assert f"member 3 does not know level {LATEST}" in str(reply)
    status = leader.node.status()
    assert (status.level, status.latest_level) == (1, LATEST)
    assert {member.id: member.latest_level for member in status.members} == {
        1: LATEST,
        2: LATEST,
        3: 1,
    }


@pytest.mark.long
def test_wrong_clocks(cluster):
    """Nodes compare their clocks when they connect, so a restart is needed after the correction."""
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    cluster.set_clock_errors({1: 10_000, 2: -10_000})
    for server in list(cluster.up):
        restart(cluster, server)
    reply = ask(cluster, cluster.leader.connect(), "QUORATE.LEVEL", "RAISE")
    assert "set them first, and restart the nodes that had a wrong one" in str(reply)
    cluster.set_clock_errors({})
    for node in (1, 2):
        restart(cluster, cluster[node])
    assert ask(cluster, cluster.leader.connect(), "QUORATE.LEVEL", "RAISE") == b"OK"


def test_earlier_release_does_not_start():
    cluster = Cluster()
    cluster.run_until_led()
    cluster.settle()
    use_levels(cluster, LEVEL_1)
    server = cluster.followers[0]
    cluster.crash(server)
    cluster.restart(server)
    with pytest.raises(
        UnknownLevelError, match=f"has level {LATEST}, and this server supports levels up to 1"
    ):
        cluster.run(SECOND)


# --------------------------------------------------------------------- drafts


def restart_with(cluster, *levels_of_each):
    for server, its_levels in zip(list(cluster.up), levels_of_each, strict=True):
        use_levels(cluster, its_levels)
        restart(cluster, server)


def raise_level(cluster):
    reply = ask(cluster, cluster.leader.connect(), "QUORATE.LEVEL", "RAISE")
    cluster.run(SECOND)
    return reply


@pytest.mark.long
def test_existing_cluster_is_not_raised_to_a_draft(cluster):
    restart_with(cluster, DRAFT, DRAFT, DRAFT)
    assert raise_level(cluster) == b"OK"
    assert raise_level(cluster) == b"The cluster has the latest level"
    assert levels(cluster) == {PREVIOUS}
    assert {server.node.status().latest_level for server in cluster.up} == {PREVIOUS}


@pytest.mark.long
def test_member_with_a_draft_holds_the_released_level_back(cluster):
    restart_with(cluster, LEVELS_WITHOUT_DRAFT, DRAFT, LEVELS_WITHOUT_DRAFT)
    assert f"member 2 does not know level {LATEST}" in str(raise_level(cluster))
    assert levels(cluster) == {1}


@pytest.mark.long
def test_member_with_a_draft_of_the_next_level_holds_nothing_back(cluster):
    restart_with(
        cluster, LEVELS_WITHOUT_DRAFT, Levels(1, LATEST + 1, draft=1), LEVELS_WITHOUT_DRAFT
    )
    assert raise_level(cluster) == b"OK"
    assert levels(cluster) == {LATEST}


def test_new_cluster_gets_a_draft():
    cluster = Cluster(levels=DRAFT)
    cluster.run_until_led()
    cluster.run(SECOND)
    assert levels(cluster) == {LATEST}
    assert {server.node.status().latest_level for server in cluster.up} == {LATEST}


@pytest.mark.parametrize("third", [Levels(1, PREVIOUS), DRAFT])
@pytest.mark.long
def test_new_cluster_takes_only_rules_that_all_members_know(third):
    cluster = Cluster(levels=third)
    use_levels(cluster, LEVELS_WITHOUT_DRAFT)
    for node in (1, 2):
        cluster.reboot(cluster[node])
    cluster.run_until_led()
    cluster.run(SECOND)
    assert levels(cluster) == {PREVIOUS}
    restart_with(cluster, LEVELS_WITHOUT_DRAFT, LEVELS_WITHOUT_DRAFT, LEVELS_WITHOUT_DRAFT)
    assert levels(cluster) == {LATEST}
