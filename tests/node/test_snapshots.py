"""Whole nodes with snapshots: the log stays short, and no client notices."""

import itertools
import json

import hiredis
import msgspec
import pytest
from tests.node.memory_cluster import Cluster
from tests.support.slice_timers import EveryPausePoint

from quorate.raft.messages import PreVote, RequestVote
from quorate.raft.settings import Settings
from quorate.replica.settings import NEVER, SnapshotSettings
from quorate.simulator.machines.driver import WriteChunk
from quorate.storage.snapshots import RECEIVED

SECOND = 1_000_000
TIMEOUT = 3 * SECOND
BOUND = 8 * 1024
SMALL = SnapshotSettings(max_raft_state=BOUND)
IN_PARTS = SnapshotSettings(max_raft_state=NEVER, part_bytes=1)
"""A part holds one section, of 64 KiB."""
BIG = "x" * 60_000
"""Three values of this size are a state of three sections."""
CHUNKS = Settings(max_chunk_bytes=50_000)


def status(server):
    fields = json.loads(ask_alone(server, "QUORATE.STATUS"))
    assert isinstance(fields, dict)
    return fields


def ask_alone(server, *words):
    """Returns the reply of this node, without a turn of any other node."""
    client = server.connect()
    client.send(*words)
    server.turn()
    (reply,) = client.take_replies()
    client.close()
    return reply


def ask(cluster, server, *words):
    client = server.connect()
    client.send(*words)
    cluster.settle()
    (reply,) = client.take_replies()
    client.close()
    return reply


def fill(cluster, commands=60, at=None):
    """Writes more than a small log holds."""
    client = (at or cluster.leader).connect()
    for number in range(commands):
        client.send("SET", f"key-{number}", "x" * 300)
        cluster.run(1000)
    assert client.take_replies() == [b"OK"] * commands
    client.close()
    cluster.run(SECOND)


def write_big_values(cluster, values=3):
    for number in range(values):
        assert ask(cluster, cluster.leader, "SET", f"big-{number}", BIG) == b"OK"
    cluster.run(SECOND)


def started(*args, **settings):
    cluster = Cluster(*args, **settings)
    cluster.run_until_led()
    cluster.settle()
    return cluster


def snapshot_everywhere(cluster):
    for server in cluster.up:
        assert ask_alone(server, "QUORATE.SNAPSHOT").startswith(b"Background snapshot")
    cluster.run(SECOND)
    for server in cluster.up:
        assert server.node.raft.snapshot.index > 0


def restart_all(cluster):
    for server in list(cluster.up):
        cluster.crash(server)
    for node in sorted(cluster.down):
        cluster.restart(cluster[node])
    cluster.run_until_led()
    cluster.run(SECOND)


@pytest.fixture
def small():
    """Three nodes that take a snapshot when the log exceeds 8 KiB."""
    return started(snapshots=SMALL)


@pytest.fixture
def on_demand():
    """Three nodes that take a snapshot only on request. It replaces the whole log before it."""
    return started(snapshots=SnapshotSettings(max_raft_state=NEVER))


@pytest.fixture
def parts():
    """As `on_demand`, with a state of three sections, which are written one at a time."""
    cluster = started(snapshots=IN_PARTS, settings=CHUNKS)
    write_big_values(cluster)
    return cluster


@pytest.fixture
def single():
    """As `parts`, with one node."""
    cluster = started(1, snapshots=IN_PARTS)
    write_big_values(cluster)
    return cluster


# ---------------------------------------------------------------------- taken when due


def test_snapshots_shorten_the_log(
    small,
):
    fill(small)
    for server in small.up:
        found = status(server)
        assert found["snapshot_index"] > 0
        assert found["snapshot_bytes"] == server.store.snapshots.newest.size
        assert found["raft_state_bytes"] <= BOUND + 1000
        raft = server.node.raft
        assert 0 < raft.log_start.index <= raft.snapshot.index <= raft.commit_index


@pytest.mark.long
def test_disk_use_is_bounded(small):
    fill(small)
    used = []
    for _ in range(6):
        fill(small, 100)
        used.append(max(server.disk.used for server in small.up))
    assert max(used) <= used[0] + 2 * 32 * 1024  # a segment more or less


@pytest.mark.long
def test_without_a_bound_none_is_taken(parts):
    fill(parts)
    assert [status(server)["snapshot_index"] for server in parts.up] == [0, 0, 0]


@pytest.mark.long
def test_clients_are_served_during_snapshot(parts):
    leader = parts.leader
    leader.snapshots_are_stalled = True
    covered = leader.node.state.last_applied
    assert ask(parts, leader, "QUORATE.SNAPSHOT") == b"Background snapshot started"
    for number in range(20):
        assert ask(parts, leader, "APPEND", "k", "x") == number + 1
    leader.snapshots_are_stalled = False
    parts.run(SECOND)
    # The snapshot has the state as of its beginning. Later writes are in the log.
    assert status(leader)["snapshot_index"] == covered
    restart_all(parts)
    assert ask(parts, leader, "GET", "k") == b"x" * 20
    assert ask(parts, leader, "GET", "big-0") == BIG.encode()


# ---------------------------------------------------------------------- asked for


def test_snapshot_on_request(cluster):
    ask(cluster, cluster.leader, "SET", "k", "v")
    cluster.run(SECOND)
    asked, other = cluster.followers
    applied = asked.node.state.last_applied
    assert ask(cluster, asked, "QUORATE.SNAPSHOT") == b"Background snapshot started"
    assert status(asked)["snapshot_index"] == applied
    assert status(asked)["snapshot_taking"] is None
    assert status(other)["snapshot_index"] == 0


def test_answer_precedes_the_snapshot(parts):
    server = parts.leader
    client = server.connect()
    client.send("QUORATE.SNAPSHOT")
    client.send("PING")
    server.turn()
    assert client.take_replies() == [b"Background snapshot started", b"PONG"]
    assert status(server)["snapshot_index"] == 0


def test_request_during_snapshot_follows(parts):
    server = parts.leader
    server.snapshots_are_stalled = True
    first = server.node.state.last_applied
    assert ask(parts, server, "QUORATE.SNAPSHOT") == b"Background snapshot started"
    ask(parts, server, "SET", "k", "v")
    assert ask(parts, server, "QUORATE.SNAPSHOT") == b"Background snapshot scheduled"
    assert ask(parts, server, "QUORATE.SNAPSHOT") == b"Background snapshot scheduled"
    assert status(server)["snapshot_taking"]["index"] == first
    server.snapshots_are_stalled = False
    parts.run(SECOND)
    assert status(server)["snapshot_index"] == first + 1
    assert status(server)["snapshot_taking"] is None


def test_snapshot_is_up_to_date(cluster):
    server = cluster.leader
    ask(cluster, server, "QUORATE.SNAPSHOT")
    index = status(server)["snapshot_index"]
    assert index > 0
    assert ask(cluster, server, "QUORATE.SNAPSHOT") == b"Snapshot is up to date"
    ask(cluster, server, "SET", "k", "v")
    assert ask(cluster, server, "QUORATE.SNAPSHOT") == b"Background snapshot started"
    assert status(server)["snapshot_index"] == index + 1


def test_its_progress_can_be_seen(parts):
    server = parts.leader
    server.snapshots_are_stalled = True
    ask_alone(server, "QUORATE.SNAPSHOT")
    index = server.node.state.last_applied
    offsets = []
    while (taking := status(server)["snapshot_taking"]) is not None:
        assert (taking["index"], taking["size"]) == (index, None)
        offsets.append(taking["offset"])
        server.work_on_snapshots()
        parts.run(IN_PARTS.pause_us)
    assert offsets == sorted(offsets)
    assert len(set(offsets)) >= 3
    assert offsets[-1] > 3 * len(BIG)
    assert server.node.raft.snapshot.index == index


# ---------------------------------------------------------------------- no room on the disk


@pytest.mark.long
def test_full_disk_does_not_stop_the_node(parts):
    server = parts.leader
    server.disk.files.limit_capacity(server.disk.used + 100_000)
    ask(parts, server, "QUORATE.SNAPSHOT")
    parts.run(SECOND // 10)
    found = status(server)
    assert (found["snapshot_has_failed"], found["snapshot_index"]) == (True, 0)
    assert ask(parts, server, "APPEND", "k", "x") == 1
    assert b"rdb_last_bgsave_status:err" in ask(parts, server, "INFO")
    # The node tries again by itself.
    server.disk.files.limit_capacity(None)
    parts.run(IN_PARTS.retry_us)
    found = status(server)
    assert (found["snapshot_has_failed"], found["snapshot_index"]) == (False, found["last_applied"])


def test_request_retries_after_full_disk(parts):
    server = parts.leader
    server.disk.files.limit_capacity(server.disk.used)
    ask(parts, server, "QUORATE.SNAPSHOT")
    assert status(server)["snapshot_has_failed"]
    assert ask(parts, server, "QUORATE.SNAPSHOT") == b"Background snapshot started"
    assert status(server)["snapshot_has_failed"], "there is no room yet"
    server.disk.files.limit_capacity(None)
    assert ask(parts, server, "QUORATE.SNAPSHOT") == b"Background snapshot started"
    parts.run(SECOND // 10)
    assert status(server)["snapshot_index"] == server.node.state.last_applied


# ---------------------------------------------------------------------- a restart


@pytest.mark.long
def test_cluster_restarts_from_snapshots(small):
    fill(small)
    small.run(SECOND)
    restart_all(small)
    for server in small.up:
        assert server.node.raft.snapshot.index > 0
    reader = small.followers[0]
    values = ask(small, reader, "MGET", *(f"key-{number}" for number in range(60)))
    assert values == [b"x" * 300] * 60
    assert ask(small, reader, "DBSIZE") == 60


@pytest.mark.long
@pytest.mark.parametrize("bound", [BOUND, BOUND // 4])
def test_lower_bound_applies_after_start(bound):
    """Entries that are applied again after a start count as new since the last snapshot, so a node
    above the new bound takes a snapshot. Of the log before it, at most a quarter of the new bound
    stays.
    """
    cluster = started(snapshots=SnapshotSettings(max_raft_state=8 * BOUND))
    fill(cluster, 180)
    fill(cluster, 60)
    before = {server.id: status(server) for server in cluster.up}
    assert all(found["raft_state_bytes"] > 2 * BOUND for found in before.values())
    assert any(found["snapshot_index"] > 0 for found in before.values())
    cluster.node_settings = msgspec.structs.replace(
        cluster.node_settings, snapshots=SnapshotSettings(max_raft_state=bound)
    )
    restart_all(cluster)
    for server in cluster.up:
        found = status(server)
        assert found["raft_state_bytes"] <= bound
        assert found["snapshot_index"] > before[server.id]["snapshot_index"]


@pytest.mark.long
def test_age_survives_restart(cluster):
    server = cluster.leader
    ask(cluster, server, "QUORATE.SNAPSHOT")
    assert status(server)["snapshot_age_ms"] == 0
    cluster.run(5 * SECOND)
    ask(cluster, server, "SET", "k", "v")
    assert 5000 <= status(server)["snapshot_age_ms"] <= 5100
    restart_all(cluster)
    ask(cluster, server, "SET", "k", "w")
    assert status(server)["snapshot_age_ms"] >= 5000


@pytest.mark.long
def test_repeated_write_after_restart(
    on_demand,
):
    session = ask(on_demand, on_demand.leader, "QUORATE.SESSION")
    once = ("ONCE", session, 1, 0, "APPEND", "k", "x")
    assert ask(on_demand, on_demand.leader, *once) == 1
    on_demand.run(SECOND)
    snapshot_everywhere(on_demand)
    restart_all(on_demand)
    for server in on_demand.up:
        assert server.node.raft.log_start.index > session, "the log does not tell of it any more"
        assert ask(on_demand, server, *once) == 1
        assert ask(on_demand, server, "GET", "k") == b"x"
    other = ("ONCE", session, 1, 0, "APPEND", "k", "y")
    assert str(ask(on_demand, on_demand.leader, *other)).startswith("MISMATCH")


@pytest.mark.long
def test_own_session_survives_snapshots(
    on_demand,
):
    """A node repeats a write that was executed, to a leader that knows it only from a snapshot."""
    # 1. The leader executes the write, and its answers do not reach the node.
    node, other = on_demand.followers
    client = node.connect()
    client.send("APPEND", "k", "x")
    on_demand.settle()
    assert client.take_replies() == [1]
    leader = on_demand.leader
    on_demand.cut.add((leader.id, node.id))
    client.send("APPEND", "k", "y")
    on_demand.settle()
    assert client.take() == b""
    on_demand.run(SECOND // 10)  # the other follower learns that it is committed
    assert other.node.state.last_applied == leader.node.state.last_applied
    # 2. All but the node restart, from snapshots that cover the write.
    for server in (leader, other):
        ask(on_demand, server, "QUORATE.SNAPSHOT")
        on_demand.crash(server)
    on_demand.cut.clear()
    for server in (leader, other):
        on_demand.restart(server)
        assert server.node.raft.log_start.index == server.node.raft.snapshot.index
    # 3. The node repeats the write.
    on_demand.run(2 * SECOND)
    assert client.take_replies() == [2]
    assert ask(on_demand, node, "GET", "k") == b"xy"


# ---------------------------------------------------------------------- while a node restores


def restarting(cluster):
    """Restarts a single node with a snapshot, and stalls its disk so that it cannot read it."""
    server = cluster.leader
    snapshot_everywhere(cluster)
    cluster.crash(server)
    cluster.restart(server)
    server.snapshots_are_stalled = True
    return server


def test_read_waits_for_restored_state(single):
    server = restarting(single)
    client = server.connect()
    client.send("STRLEN", "big-0")
    single.run(2 * SECOND)
    assert server.node.raft.is_leader, "it may lead meanwhile"
    assert client.take() == b""
    # A part of the state is not enough.
    server.work_on_snapshots()
    single.settle()
    assert client.take() == b""
    single.heal()
    assert client.take_replies() == [len(BIG)]


def test_restore_progress_is_reported(single):
    server = restarting(single)
    offsets = []
    while (restoring := status(server)["snapshot_restoring"]) is not None:
        assert restoring["index"] == server.node.raft.snapshot.index
        assert restoring["size"] == server.node.raft.snapshot_size
        assert b"loading:1" in ask_alone(server, "INFO")
        offsets.append(restoring["offset"])
        server.work_on_snapshots()
        server.turn()
    assert offsets[0] == 0
    assert offsets == sorted(offsets)
    assert len(offsets) >= 3
    assert b"loading:0" in ask_alone(server, "INFO")


def test_restoring_node_takes_no_snapshot(single):
    server = restarting(single)
    for _ in range(2):  # before its first turn, and after it
        reply = ask_alone(server, "QUORATE.SNAPSHOT")
        assert isinstance(reply, hiredis.ReplyError)
        assert str(reply).startswith("ERR this node restores a snapshot")
    single.heal()
    single.run(2 * SECOND)
    assert ask(single, server, "QUORATE.SNAPSHOT") == b"Background snapshot started"


def test_commands_time_out_during_restore(single):
    server = restarting(single)
    reader, writer = server.connect(), server.connect()
    reader.send("GET", "big-0")
    writer.send("APPEND", "k", "x")
    single.run(TIMEOUT)
    assert codes(reader) == ["UNAVAILABLE"]
    assert codes(writer) in (["UNKNOWN"], ["NOTEXECUTED"])
    single.heal()
    single.run(SECOND)
    assert ask(single, server, "GET", "k") in (None, b"x")
    assert ask(single, server, "APPEND", "other", "x") == 1


def codes(client):
    replies = client.take_replies()
    assert all(isinstance(reply, hiredis.ReplyError) for reply in replies)
    return [str(reply).split()[0] for reply in replies]


# ---------------------------------------------------------------------- brought up by the leader


def lagging(cluster):
    """Returns a follower that is cut off, and needs a snapshot when its links are back."""
    follower = cluster.followers[0]
    cluster.isolate(follower.id)
    cluster.run(SECOND)
    write_big_values(cluster)
    ask(cluster, cluster.leader, "SET", "k", "new")
    ask(cluster, cluster.leader, "QUORATE.SNAPSHOT")
    cluster.run(SECOND)
    leader = cluster.leader
    assert leader.node.raft.log_start.index > follower.node.raft.last_index
    return follower


@pytest.mark.long
def test_returning_follower_gets_snapshot(small):
    follower = small.followers[0]
    small.isolate(follower.id)
    small.run(SECOND)
    fill(small)
    assert small.leader.node.raft.log_start.index > follower.node.raft.last_index
    small.heal()
    small.run(2 * SECOND)
    small.run_until_led()
    fill(small, 3)
    assert follower.node.state.last_applied == small.leader.node.state.last_applied
    assert follower.node.state.digest() == small.leader.node.state.digest()
    assert ask(small, follower, "GET", "key-59") == b"x" * 300


@pytest.mark.long
def test_clients_of_restoring_follower(parts):
    ask(parts, parts.leader, "SET", "k", "old")
    parts.run(SECOND)
    follower = parts.followers[0]
    assert lagging(parts) is follower
    parts.run_until_shed(follower)
    reader, writer, both = (follower.connect() for _ in range(3))
    follower.snapshots_are_stalled = True
    parts.cut.clear()
    parts.run(SECOND)
    parts.run_until_led()
    # The snapshot has not reached its disk. Reads wait for it; writes need only the leader.
    reader.send("GET", "k")
    writer.send("APPEND", "w", "1")
    both.send("APPEND", "b", "1")
    both.send("GET", "b")
    parts.run(SECOND)
    assert reader.take() == b""
    assert writer.take_replies() == [1]
    assert both.take_replies() == [1]
    # Now the snapshot is on its disk, and is being restored.
    index = parts.leader.node.raft.snapshot.index
    while follower.node.raft.snapshot.index < index:
        follower.work_on_snapshots()
        parts.run(1000)
    assert status(follower)["snapshot_restoring"] is not None
    writer.send("APPEND", "w", "2")
    parts.settle()
    assert writer.take_replies() == [2]
    assert reader.take() == both.take() == b""
    parts.heal()
    parts.run(SECOND // 2)
    assert reader.take_replies() == [b"new"]
    assert both.take_replies() == [b"1"]
    assert ask(parts, follower, "GET", "w") == b"12"


@pytest.mark.long
def test_transfer_progress_is_reported(parts):
    follower = lagging(parts)
    follower.snapshots_are_stalled = True
    parts.cut.clear()
    parts.run(SECOND)
    parts.run_until_led()
    leader = parts.leader
    expected = {"index": leader.node.raft.snapshot.index, "size": leader.node.raft.snapshot_size}
    seen = []
    while (received := status(follower)["snapshot_receiving"]) is not None:
        seen.append(received["offset"])
        assert received == expected | {"offset": seen[-1], "to": None}
        (sent,) = status(leader)["snapshots_sending"]
        assert sent == expected | {"offset": sent["offset"], "to": follower.id}
        assert sent["offset"] in {seen[-1], *seen[-2:-1]}
        assert f"snapshot_sending_to_{follower.id}:index=" in ask(parts, leader, "INFO").decode()
        follower.work_on_snapshots()
        parts.settle()
    assert seen[0] == 0
    assert len(set(seen)) >= 4
    parts.heal()
    parts.run(SECOND)
    assert status(leader)["snapshots_sending"] == []
    assert status(follower)["snapshot_receiving"] is None


@pytest.mark.long
def test_newer_snapshot_replaces_unfinished(parts):
    follower = parts.followers[0]
    follower.snapshots_are_stalled = True
    ask(parts, follower, "QUORATE.SNAPSHOT")
    assert status(follower)["snapshot_taking"] is not None
    assert lagging(parts) is follower
    parts.heal()
    parts.run(2 * SECOND)
    parts.run_until_led()
    ask(parts, parts.leader, "SET", "k", "newer")
    parts.run(SECOND)
    found = status(follower)
    assert found["snapshot_taking"] is None
    assert found["snapshot_index"] >= parts.leader.node.raft.log_start.index
    assert ask(parts, follower, "GET", "k") == b"newer"


# ---------------------------------------------------------------------- lost


def test_lost_snapshot_is_reported(
    on_demand,
):
    ask(on_demand, on_demand.leader, "SET", "k", "v")
    on_demand.run(SECOND)
    server = on_demand.followers[0]
    ask(on_demand, server, "QUORATE.SNAPSHOT")
    index = status(server)["snapshot_index"]
    on_demand.run(SECOND)
    on_demand.crash(server)
    (name,) = [name for name in server.disk.files.names() if name.endswith(".snapshot")]
    server.disk.files.open(name).write_at(40, b"damage")
    on_demand.isolate(server.id)
    on_demand.restart(server)
    client = server.connect()
    client.send("GET", "k")
    on_demand.run(SECOND)
    found = status(server)
    assert found["snapshot_is_lost"]
    assert found["snapshot_index"] == index
    assert (found["snapshot_bytes"], found["snapshot_age_ms"]) == (0, None)
    assert b"snapshot_is_lost:1" in ask_alone(server, "INFO")
    reply = ask_alone(server, "QUORATE.SNAPSHOT")
    assert str(reply).startswith("ERR this node has lost its snapshot")
    assert client.take() == b""
    # The leader has no snapshot, and takes one for this node.
    on_demand.heal()
    on_demand.run(SECOND)
    assert not status(server)["snapshot_is_lost"]
    assert status(server)["snapshot_index"] >= index
    assert client.take_replies() == [b"v"]


# ---------------------------------------------------------------------- damaged while it runs


def damage(server, *, of=100_000):
    """Overwrites some bytes of the newest snapshot."""
    name = max(name for name in server.disk.files.names() if name.endswith(".snapshot"))
    server.disk.files.open(name).write_at(of, b"damage")


@pytest.mark.long
def test_damaged_snapshot_is_replaced(
    parts,
):
    """Leaders once sent the damaged snapshot again and again until the next one was due."""
    follower = lagging(parts)
    index = status(parts.leader)["snapshot_index"]
    damage(parts.leader)
    ask(parts, parts.leader, "SET", "k", "newer")
    parts.heal()
    parts.run(3 * SECOND)
    parts.run_until_led()
    assert status(parts.leader)["snapshot_index"] > index
    assert ask(parts, follower, "GET", "k") == b"newer"
    assert follower.node.state.digest() == parts.leader.node.state.digest()


@pytest.mark.long
def test_truncated_snapshot_is_replaced(
    parts,
):
    follower = lagging(parts)
    index = status(parts.leader)["snapshot_index"]
    name = max(name for name in parts.leader.disk.files.names() if name.endswith(".snapshot"))
    parts.leader.disk.files.open(name).truncate(100_000)
    ask(parts, parts.leader, "SET", "k", "newer")
    parts.heal()
    parts.run(3 * SECOND)
    parts.run_until_led()
    assert status(parts.leader)["snapshot_index"] > index
    assert ask(parts, follower, "GET", "k") == b"newer"


def test_damaged_single_piece_is_replaced(on_demand):
    """A new snapshot of the same state replaces it."""
    follower = on_demand.followers[0]
    on_demand.isolate(follower.id)
    on_demand.run(SECOND)
    leader = on_demand.leader
    ask(on_demand, leader, "SET", "k", "v")
    on_demand.run(SECOND)
    ask(on_demand, leader, "QUORATE.SNAPSHOT")
    index = status(leader)["snapshot_index"]
    assert index == leader.node.raft.last_index == leader.node.raft.log_start.index
    damage(leader, of=40)
    # Votes are lost, because an election would add an entry to the log.
    on_demand.heal()
    on_demand.loses = lambda packet: isinstance(packet.message, PreVote | RequestVote)
    on_demand.run(3 * SECOND)
    assert status(leader)["snapshot_index"] == index == leader.node.raft.last_index
    assert status(leader)["snapshot_bytes"] > 0
    assert follower.node.state.digest() == leader.node.state.digest()


def test_damaged_snapshot_without_majority(on_demand):
    """Nothing can be committed: one node is down, and the other waits for the snapshot."""
    late, other = on_demand.followers
    on_demand.isolate(late.id)
    on_demand.run(SECOND)
    leader = on_demand.leader
    ask(on_demand, leader, "SET", "k", "v")
    on_demand.run(SECOND)
    ask(on_demand, leader, "QUORATE.SNAPSHOT")
    damage(leader, of=40)
    on_demand.crash(other)
    on_demand.heal()
    on_demand.run(3 * SECOND)
    on_demand.run_until_led()
    assert ask(on_demand, late, "GET", "k") == b"v"


@pytest.mark.long
def test_no_snapshot_to_send(parts):
    follower = lagging(parts)
    leader = parts.leader
    damage(leader)
    leader.node.raft.snapshot_damaged(status(leader)["snapshot_index"], parts.now)
    leader.disk.files.limit_capacity(leader.disk.used)
    parts.heal()
    parts.run(SECOND)
    found = status(leader)
    assert (found["snapshot_bytes"], found["snapshots_sending"]) == (0, [])
    assert found["snapshot_has_failed"]
    leader.disk.files.limit_capacity(None)
    parts.run(IN_PARTS.retry_us + SECOND)
    parts.run_until_led()
    assert status(leader)["snapshot_bytes"] > 0
    assert follower.node.state.last_applied == leader.node.state.last_applied


@pytest.mark.long
def test_damaging_follower_costs_no_snapshot(
    parts,
):
    follower = lagging(parts)
    index = status(parts.leader)["snapshot_index"]
    follower.snapshots_are_stalled = True
    parts.cut.clear()
    sizes = []
    for _ in range(300):
        parts.run(SECOND // 100)
        follower.work_on_snapshots()
        files = follower.disk.files
        sizes.append(files.open(RECEIVED).size if RECEIVED in files.names() else 0)
        if sizes[-1] > 100_000:
            files.open(RECEIVED).write_at(100_000, b"damage")
    assert sum(before > after for before, after in itertools.pairwise(sizes)) >= 3
    assert follower.node.raft.snapshot.index == 0
    parts.run_until_led()
    assert status(parts.leader)["snapshot_index"] == index
    parts.heal()
    parts.run(2 * SECOND)
    assert follower.node.state.digest() == parts.leader.node.state.digest()


@pytest.mark.long
def test_damaging_disk_limits_snapshots(
    single,
):
    leader = single.leader
    ask(single, leader, "QUORATE.SNAPSHOT")
    single.run(SECOND)
    indices = []
    for _ in range(250):
        indices.append(status(leader)["snapshot_index"])
        ask(single, leader, "SET", "k", "v")
        leader.node.replica.snapshot_damaged(indices[-1], single.now)
        single.run(SECOND // 10)
    assert IN_PARTS.retry_us == 10 * SECOND
    assert len(set(indices)) == 1 + 3


# ---------------------------------------------------------------------- memory


def begin_install(cluster, follower, value):
    """Lets a follower miss a write, and stops its disk when it has the leader's snapshot."""
    cluster.loses = lambda packet: packet.to == follower.id
    assert ask(cluster, cluster.leader, "SET", "k", value) == b"OK"
    ask(cluster, cluster.leader, "QUORATE.SNAPSHOT")
    cluster.run(SECOND // 10)
    cluster.loses = lambda _: False
    follower.snapshots_are_stalled = True
    while follower.node.raft.snapshot.index < cluster.leader.node.raft.snapshot.index:
        if any(isinstance(task, WriteChunk) for task in follower.driver.disk_tasks):
            follower.work_on_snapshots()
        cluster.step(10_000)


def with_follower(**settings):
    cluster = started(snapshots=IN_PARTS, **settings)
    write_big_values(cluster, 8)
    return cluster, next(server for server in cluster.up if server is not cluster.leader)


@pytest.mark.parametrize("timer", [None, EveryPausePoint()])
@pytest.mark.parametrize("values", [[b"new"], [b"new", b"newer"]])
@pytest.mark.long
def test_a_follower_frees_its_data_first_and_reads_wait_for_the_snapshot(timer, values):
    cluster, follower = with_follower(timer=timer)
    applied = status(follower)["last_applied"]
    for value in values:
        begin_install(cluster, follower, value)
    client = follower.connect()
    client.send("GET", "k")
    cluster.run(SECOND // 2)
    facts = status(follower)
    assert (facts["data_bytes"], facts["last_applied"], facts["running_ms"]) == (0, applied, 0)
    assert ask_alone(follower, "QUORATE.BUSY") == 0, "its clients should move to another node"
    assert client.take_replies() == []
    follower.snapshots_are_stalled = False
    cluster.run(SECOND)
    assert client.take_replies() == values[-1:]
    assert follower.node.state.digest() == cluster.leader.node.state.digest()


def test_a_read_confirmed_before_an_install_does_not_see_the_freed_data():
    cluster, follower = with_follower()
    client = follower.connect()
    client.stop_reading()
    client.send("STRLEN", "big-0")
    cluster.settle()
    begin_install(cluster, follower, "new")
    client.go_on_reading()
    cluster.run(SECOND // 2)
    assert client.take_replies() == []
    follower.snapshots_are_stalled = False
    cluster.run(SECOND)
    assert client.take_replies() == [len(BIG)]


def test_a_follower_without_its_data_still_requires_a_password():
    cluster, follower = with_follower()
    assert ask(cluster, cluster.leader, "ACL", "SETUSER", "ann", "on", ">secret") == b"OK"
    cluster.run(SECOND)
    begin_install(cluster, follower, "new")
    client = follower.connect()
    client.send("AUTH", "ann", "wrong")
    client.send("AUTH", "ann", "secret")
    cluster.run(SECOND // 2)
    follower.snapshots_are_stalled = False
    cluster.run(2 * SECOND)
    wrong, right = client.take_replies()  # the node cannot rule out a new password
    assert (str(wrong).split()[0], right) == ("UNAVAILABLE", b"OK")


def test_a_follower_without_its_data_can_become_the_leader():
    cluster, follower = with_follower()
    begin_install(cluster, follower, "new")
    cluster.settle()
    assert cluster.leader.node.replica.transfer_leadership(follower.id, cluster.now)
    term = follower.node.raft.current_term
    client = follower.connect()
    client.send("APPEND", "k", "er")
    client.send("GET", "k")
    cluster.run(SECOND // 2)
    assert follower.node.raft.current_term > term
    follower.snapshots_are_stalled = False
    cluster.run(SECOND)
    assert client.take_replies() == [5, b"newer"]


@pytest.mark.parametrize(
    ("before", "during", "waits"), [(50, 80, False), (50, 90, True), (90, 90, False)]
)
@pytest.mark.long
def test_entries_wait_for_a_snapshot_that_exhausts_the_memory(before, during, waits):
    percent = 10**7
    cluster, follower = with_follower(memories=dict.fromkeys((1, 2, 3), 100 * percent))
    follower.resident_bytes, follower.snapshots_are_stalled = before * percent, True
    ask(cluster, follower, "QUORATE.SNAPSHOT")
    follower.resident_bytes = during * percent
    cluster.run(SECOND // 2)
    assert ask(cluster, cluster.leader, "SET", "k", "v") == b"OK"
    cluster.run(SECOND // 2)
    assert (follower.node.state.last_applied < follower.node.raft.commit_index) is waits
    follower.snapshots_are_stalled = False
    cluster.run(SECOND)
    assert ask(cluster, follower, "GET", "k") == b"v"


@pytest.mark.long
def test_a_restarted_node_replays_its_log_before_it_takes_a_snapshot():
    cluster = started(1, snapshots=IN_PARTS, settings=Settings(max_committed_bytes=1))
    snapshot_everywhere(cluster)
    fill(cluster)
    cluster.node_settings = msgspec.structs.replace(cluster.node_settings, snapshots=SMALL)
    restart_all(cluster)
    cluster.run(2 * SECOND)
    node = cluster.leader.node
    assert (node.replica.taker.completed, node.raft.snapshot.index) == (1, node.raft.last_index)


def test_a_leader_that_exhausts_its_memory_transfers_leadership():
    percent = 10**7
    cluster, follower = with_follower(memories=dict.fromkeys((1, 2, 3), 100 * percent))
    leader = cluster.leader
    leader.resident_bytes, leader.snapshots_are_stalled = 50 * percent, True
    ask(cluster, leader, "QUORATE.SNAPSHOT")
    leader.resident_bytes = 90 * percent
    cluster.run(SECOND)
    assert cluster.leader is not leader
    assert ask(cluster, follower, "INCR", "counter") == 1
