"""Values of many megabytes."""

import pytest
from tests.node.memory_cluster import LEVEL_1, SECOND, Cluster, encode
from tests.node.upkeep.test_levels import ask, restart, use_levels

from quorate.node.limits import NodeLimits
from quorate.raft.messages import AppendEntries
from quorate.replica.replica import LEVEL_1_BYTES
from quorate.replica.settings import SnapshotSettings
from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.long

MIB = 1024 * 1024
VALUE = bytes(range(256)) * (16 * MIB // 256)
QUARTER = VALUE[: 4 * MIB]
"""Still travels in parts. For tests in which the exact limit plays no role."""
TOO_LONG = "string exceeds maximum allowed size (16777216 bytes)"


@pytest.fixture
def cluster():
    cluster = Cluster()
    cluster.run_until_led()
    cluster.run(SECOND)
    return cluster


def digests(cluster):
    cluster.run(SECOND)
    return {server.node.state.digest() for server in cluster.up}


@pytest.mark.parametrize("role", [pytest.param("leader", marks=pytest.mark.soak), "follower"])
def test_largest_value(cluster, role):
    client = (cluster.leader if role == "leader" else cluster.followers[0]).connect()
    assert ask(cluster, client, "SET", "k", VALUE) == b"OK"
    assert ask(cluster, client, "GET", "k") == VALUE
    assert ask(cluster, client, "APPEND", "k", VALUE) == 2 * len(VALUE)
    assert ask(cluster, client, "MGET", "k") == [VALUE * 2]
    assert len(digests(cluster)) == 1


def test_many_keys_in_one_command(cluster):
    client = cluster.followers[0].connect()
    pairs = [word for number in range(40_000) for word in (f"key-{number}", number)]
    assert ask(cluster, client, "MSET", *pairs) == b"OK"
    assert ask(cluster, client, "DBSIZE") == 40_000
    assert ask(cluster, client, "MGET", *pairs[::2])[-1] == b"39999"


def test_too_large_value_is_refused_alone(cluster):
    client = cluster.leader.connect()
    assert ask(cluster, client, "SET", "k", "before") == b"OK"
    too_long = VALUE + b"x"
    client.send_raw(
        encode("APPEND", "k", "1") + encode("SET", "k", too_long) + encode("APPEND", "k", "2")
    )
    client.send_raw(*[b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000000\r\n", bytes(MIB)])
    cluster.settle()
    first, refused, second, early = client.take_replies()
    assert (first, second) == (7, 8)
    assert str(refused) == str(early) == f"ERR {TOO_LONG}"
    client.send_raw(bytes(100_000_000 - MIB) + b"\r\n" + encode("GET", "k"))
    cluster.settle()
    assert client.take_replies() == [b"before12"]


def test_value_grows_to_the_limit_of_the_cluster():
    cluster = Cluster(1)
    client = cluster.run_until_led().connect()
    cluster.run(SECOND)
    for megabytes in (16, 32, 48, 64):
        assert ask(cluster, client, "APPEND", "k", VALUE) == megabytes * MIB
    refusal = ask(cluster, client, "APPEND", "k", "x")
    assert str(refusal) == "ERR string exceeds maximum allowed size (67108864 bytes)"
    assert ask(cluster, client, "STRLEN", "k") == 64 * MIB


def test_restart_and_catching_up():
    cluster = Cluster(snapshots=SnapshotSettings(max_raft_state=5 * MIB))
    cluster.run_until_led()
    cluster.run(SECOND)
    late = cluster.followers[0]
    cluster.crash(late)
    client = cluster.leader.connect()
    for number in range(3):
        assert ask(cluster, client, "SET", number, QUARTER) == b"OK"
        cluster.run(SECOND // 10)
    assert cluster.leader.node.raft.log_start.index > 0
    cluster.restart(late)
    cluster.run(10 * SECOND)
    for server in list(cluster.up):
        restart(cluster, server)
    assert len(digests(cluster)) == 1
    assert ask(cluster, late.connect(), "GET", "2") == QUARTER


def test_first_release_gets_no_large_entry():
    """A new cluster has no level yet, and its other members may be of the first release."""
    cluster = Cluster(levels=LEVEL_1)
    server = cluster[1]
    use_levels(cluster, LEVELS)
    cluster.crash(server)
    cluster.restart(server)
    sizes = []

    def note_size(packet):
        if isinstance(packet.message, AppendEntries):
            sizes.extend(len(entry.data) for entry in packet.message.entries)
        return False

    cluster.loses = note_size
    client = server.connect()
    client.send("SET", "k", VALUE)
    cluster.run(2 * NodeLimits().command_timeout_us)
    (refusal,) = client.take_replies()
    assert str(refusal).startswith("NOTEXECUTED")
    assert max(sizes) < LEVEL_1_BYTES
    assert ask(cluster, client, "SET", "k", "v") == b"OK"


def test_large_request_waits_for_room():
    limits = NodeLimits(
        node_pending_bytes=5 * MIB, unchecked_request_bytes=2 * MIB, stalled_client_us=SECOND
    )
    cluster = Cluster(limits=limits)
    cluster.run_until_led()
    cluster.run(SECOND)
    server = cluster.leader
    request, size = encode("SET", "k", QUARTER), MIB // 4
    pieces = [request[start : start + size] for start in range(0, len(request), size)]
    cluster.isolate(server.id)
    clients = [server.connect() for _ in range(8)]
    for client in clients:
        client.send_raw(*pieces)
    cluster.run(SECOND // 4)
    finished = [client for client in clients if not client.unread]
    assert len(finished) == 2
    assert sum(len(client.unread) for client in clients) >= 6 * 8
    cluster.heal()
    cluster.run(10 * SECOND)  # large entries have more time before they are sent again
    assert [client.take_replies() for client in clients] == [[b"OK"]] * len(clients)


def test_time_counts_only_while_no_bytes_move(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    assert ask(cluster, client, "SET", "k", "before") == b"OK"
    cluster.holds = lambda packet: len(getattr(packet.message, "data", None) or b"") > MIB
    client.send("SET", "k", VALUE)
    for _ in range(100):
        cluster.run(SECOND // 10)
        follower.node.replica.sign_of_life(cluster.leader.id, cluster.now)
    assert client.take_replies() == []
    cluster.release()
    assert client.take_replies() == [b"OK"]
    cluster.holds = lambda packet: len(getattr(packet.message, "data", None) or b"") > MIB
    client.send("SET", "k", VALUE)
    cluster.run(10 * SECOND)
    (reply,) = client.take_replies()
    assert str(reply).startswith("UNKNOWN")
