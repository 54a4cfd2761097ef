"""`QUORATE.BACKUP` on nodes whose time, network and disks the test controls."""

import math
import random

import pytest
from tests.node.memory_cluster import LEVEL_1, SECOND, Cluster
from tests.storage.backups import state_in, values_in

from quorate.node.features.backups import IDLE_US, PIECE_BYTES, PIECES_AT_A_TIME
from quorate.node.limits import NodeLimits
from quorate.wire.announcement import LEVELS

BEGIN, PROGRESS, READ = (("QUORATE.BACKUP", word) for word in ("begin", "progress", "read"))
LARGE = random.Random(1).randbytes(900_000)


def call(cluster, client, *words):
    client.send(*words)
    for _ in range(100):
        cluster.settle()
        if replies := client.take_replies():
            (reply,) = replies
            return reply
        cluster.run(SECOND // 20)
    raise AssertionError(f"{words} has no reply")


def wait_until_ready(cluster, client):
    """Returns the size of the backup."""
    for _ in range(100):
        stage, _, size, _ = call(cluster, client, *PROGRESS)
        if stage == b"ready":
            return size
        cluster.run(SECOND // 20)
    raise AssertionError("the backup does not become ready")


def prepare(cluster, client):
    assert call(cluster, client, *BEGIN) == b"OK"
    return wait_until_ready(cluster, client)


def send_reads(client, size):
    for _ in range(math.ceil(size / PIECE_BYTES)):
        client.send(*READ)


def fetch(cluster, client, size):
    send_reads(client, size)
    cluster.settle()
    backup = b"".join(client.take_replies())
    assert len(backup) == size
    return backup


def write(cluster, *words):
    assert call(cluster, cluster.leader.connect(), *words) == b"OK"


def write_large(cluster):
    for key in "abc":
        write(cluster, "SET", key, LARGE)


@pytest.mark.long
@pytest.mark.parametrize("levels", [LEVEL_1, LEVELS])
@pytest.mark.parametrize("size", [1, 3])
def test_cluster_that_was_never_written_to(levels, size):
    cluster = Cluster(size, levels=levels)
    for server in cluster.up:
        client = server.connect()
        assert state_in(fetch(cluster, client, prepare(cluster, client))).last_applied >= 1


@pytest.mark.parametrize("levels", [LEVEL_1, LEVELS])
def test_follower_that_is_behind_waits_for_acknowledged_writes(cluster):
    behind = cluster.followers[0]
    cluster.holds = lambda packet: packet.to == behind.id
    write(cluster, "SET", "k", "acknowledged")
    client = behind.connect()
    client.send(*BEGIN)
    cluster.settle()
    assert client.take_replies() == []
    cluster.release()
    cluster.run(SECOND // 2)
    assert client.take_replies() == [b"OK"]
    backup = fetch(cluster, client, wait_until_ready(cluster, client))
    assert values_in(backup, "k") == [b"acknowledged"]


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.long
def test_node_that_is_cut_off_hands_out_nothing(cluster, role):
    server = cluster.leader if role == "leader" else cluster.followers[0]
    client = server.connect()
    fetch(cluster, client, prepare(cluster, client))  # its snapshot is up to date
    cluster.isolate(server.id)
    cluster.run_until_shed(server)
    client = server.connect()
    assert str(call(cluster, client, *BEGIN)).startswith("UNAVAILABLE")
    assert "has no backup" in str(call(cluster, client, *READ))


@pytest.mark.long
def test_time_in_which_begin_waits_is_not_silence_of_the_client():
    """With a long `--command-timeout-s`, such a backup was dropped as soon as it had begun."""
    cluster = Cluster(limits=NodeLimits(command_timeout_us=3 * IDLE_US))
    cluster.run_until_led()
    server = cluster.followers[0]
    client = server.connect()
    cluster.isolate(server.id)
    client.send(*BEGIN)
    cluster.run(IDLE_US)
    cluster.heal()
    cluster.run(5 * SECOND)
    assert client.take_replies() == [b"OK"]
    fetch(cluster, client, wait_until_ready(cluster, client))


@pytest.mark.long
def test_client_that_stalls_right_after_begin(cluster):
    assert call(cluster, cluster.leader.connect(), *BEGIN) == b"OK"
    cluster.run(IDLE_US)
    assert call(cluster, cluster.leader.connect(), *BEGIN) == b"OK"


@pytest.mark.long
def test_snapshot_that_began_earlier_is_not_enough(cluster):
    server = cluster.leader
    client = server.connect()
    server.snapshots_are_stalled = True
    call(cluster, client, "QUORATE.SNAPSHOT")
    write(cluster, "SET", "k", "later")
    assert call(cluster, client, *BEGIN) == b"OK"
    assert "not ready" in str(call(cluster, client, *READ))
    for _ in range(12):  # two minutes
        assert call(cluster, client, *PROGRESS)[0] == b"taking"
        cluster.run(10 * SECOND)
    server.snapshots_are_stalled = False
    assert values_in(fetch(cluster, client, wait_until_ready(cluster, client)), "k") == [b"later"]


@pytest.mark.long
def test_newer_snapshots_do_not_disturb_it_and_the_log_gets_one_line(cluster):
    write_large(cluster)
    server = cluster.leader
    client = server.connect("10.0.0.9:5")
    size = prepare(cluster, client)
    for value in range(3):
        write(cluster, "SET", "c", value)
        call(cluster, server.connect(), "QUORATE.SNAPSHOT")
        cluster.run(SECOND)
    backup = fetch(cluster, client, size)
    assert values_in(backup, "c") == [LARGE]
    index = state_in(backup).last_applied
    assert server.node.raft.snapshot.index > index
    assert server.audit == [
        f"user default at 10.0.0.9:5 is downloading a backup up to index {index}"
    ]


@pytest.mark.long
def test_slow_disk_delays_only_the_backup(cluster):
    write_large(cluster)
    server = cluster.leader
    client = server.connect()
    size = prepare(cluster, client)
    server.snapshots_are_stalled = True
    send_reads(client, size)
    cluster.run(10 * SECOND)
    pieces = client.take_replies()
    assert len(pieces) == PIECES_AT_A_TIME
    write(cluster, "SET", "k", "v")
    server.snapshots_are_stalled = False
    cluster.settle()
    assert values_in(b"".join(pieces + client.take_replies()), "a") == [LARGE]


def test_client_that_does_not_read_gets_nothing_more(cluster):
    write_large(cluster)
    client = cluster.leader.connect()
    size = prepare(cluster, client)
    client.let_replies_pile_up()
    send_reads(client, size)
    cluster.settle()
    assert 0 < client.unsent <= (PIECES_AT_A_TIME + 1) * PIECE_BYTES < size


@pytest.mark.long
@pytest.mark.parametrize("end", ["finishes", "disconnects", "stalls", "disconnects while held"])
def test_next_backup_waits_until_the_client(cluster, end):
    write_large(cluster)
    server = cluster.leader
    first, second = server.connect(), server.connect()
    size = prepare(cluster, first)
    assert str(call(cluster, second, *BEGIN)).startswith("TRYAGAIN another backup")
    assert "has no backup" in str(call(cluster, second, *READ))
    if end == "finishes":
        fetch(cluster, first, size)
    elif end == "stalls":
        cluster.run(IDLE_US)
        assert "was dropped" in server.audit[-1]
        assert "has no backup" in str(call(cluster, first, *READ))
    else:
        if end == "disconnects while held":
            server.snapshots_are_stalled = True
            send_reads(first, size)
            cluster.settle()
        first.close()
        assert call(cluster, second, *BEGIN) == b"OK"  # before the old result arrives
        server.snapshots_are_stalled = False
    assert values_in(fetch(cluster, second, prepare(cluster, second)), "b") == [LARGE]


@pytest.mark.long
def test_snapshot_that_is_cut_off_during_the_download_is_an_error(cluster):
    write_large(cluster)
    server = cluster.leader
    client = server.connect()
    size = prepare(cluster, client)
    (name,) = [name for name in server.disk.files.names() if name.endswith(".snapshot")]
    server.disk.files.open(name).truncate(size // 2)
    send_reads(client, size)
    cluster.settle()
    assert str(client.take_replies()[-1]).startswith("IOERR")
    write(cluster, "SET", "k", "v")


@pytest.mark.long
def test_no_room_for_the_snapshot(cluster):
    write_large(cluster)
    server = cluster.leader
    client = server.connect()
    server.disk.files.limit_capacity(server.disk.used + 100_000)
    assert call(cluster, client, *BEGIN) == b"OK"
    cluster.run(SECOND)
    assert str(call(cluster, client, *PROGRESS)).startswith("NOSPACE")
    server.disk.files.limit_capacity(None)
    assert values_in(fetch(cluster, client, prepare(cluster, client)), "a") == [LARGE]


@pytest.mark.long
@pytest.mark.parametrize(
    ("rules", "lacking"),
    [
        ("+@quorate +@read ~*", "acl|setuser"),
        ("+@all -acl|setuser ~*", "acl|setuser"),
        ("+@all -@quorate ~*", "quorate.snapshot"),
        ("+quorate.snapshot +acl|setuser", None),
    ],
)
def test_permissions(cluster, rules, lacking):
    write(cluster, "ACL", "SETUSER", "u", "on", ">secret", *rules.split())
    client = cluster.followers[0].connect()
    assert call(cluster, client, "AUTH", "u", "secret") == b"OK"
    if lacking is None:
        fetch(cluster, client, prepare(cluster, client))
    else:
        for words in (BEGIN, PROGRESS, READ):
            assert f"no permissions to run the '{lacking}'" in str(call(cluster, client, *words))


def test_permission_that_a_follower_has_not_seen_withdrawn(cluster):
    write(cluster, "ACL", "SETUSER", "u", "on", ">secret", "+@all", "~*")
    behind = cluster.followers[0]
    client = behind.connect()
    assert call(cluster, client, "AUTH", "u", "secret") == b"OK"
    cluster.holds = lambda packet: packet.to == behind.id
    write(cluster, "ACL", "SETUSER", "u", "-acl")
    client.send(*BEGIN)
    cluster.settle()
    cluster.release()
    cluster.run(SECOND // 2)
    assert str(client.take_replies()[0]).startswith("NOPERM")


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "refusal"),
    [
        (["QUORATE.BACKUP"], "wrong number of arguments"),
        (["QUORATE.BACKUP READ 1"], "wrong number of arguments"),
        (["QUORATE.BACKUP NOW"], "has the subcommands BEGIN, PROGRESS and READ"),
        (["MULTI", "QUORATE.BACKUP BEGIN"], "not allowed inside a transaction"),
        (["ACL SETUSER u +quorate.backup"], "it needs +quorate.snapshot +acl|setuser"),
    ],
)
def test_wrong_calls(cluster, lines, refusal):
    client = cluster.leader.connect()
    assert refusal in str([call(cluster, client, *line.split()) for line in lines][-1])
