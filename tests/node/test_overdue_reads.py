"""A read of a key that is past its deadline waits for the entry that expires the key."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.kv.catalogue import COMMANDS
from quorate.raft.messages import ReadIndex
from quorate.replica.expiry import RETRY_US, SHORT_INTERVAL_US

MS = 1_000
LONGEST_WAIT_US = SHORT_INTERVAL_US + RETRY_US


def sending(server, *lines):
    client = server.connect()
    for line in lines:
        client.send(*line.split())
    return client


@pytest.fixture(params=["leader", "follower", "single node"])
def role(request):
    return request.param


@pytest.fixture
def cluster(role):
    """A cluster in which `key` and a field are overdue, because `first` has only just expired."""
    cluster = Cluster(1 if role == "single node" else 3)
    sending(
        cluster.run_until_led(),
        "SET first v PX 500",
        "SET key v PX 501",
        "SET later v PX 60000",
        "HSET hash field v lasting v",
        "HPEXPIRE hash 501 FIELDS 1 field",
        "SELECT 1",
        "SET key v",
        "SET other v PX 501",
    )
    cluster.run(502 * MS)
    return cluster


@pytest.fixture
def server(cluster, role):
    return cluster.followers[0] if role == "follower" else cluster.leader


def stall_disks(cluster):
    for server in cluster.up:
        server.writes_are_stalled = True


@pytest.mark.parametrize(
    ("lines", "reply"),
    [
        (["GET key"], None),
        (["PTTL key"], -2),
        (["MGET later key"], [b"v", None]),
        (["SELECT 1", "GET other"], None),
        (["HGET hash field"], None),
        (["HKEYS hash"], [b"lasting"]),
        (["MULTI", "get later", "ping", "exists key", "EXEC"], [b"v", b"PONG", 0]),
        pytest.param([f"EXISTS {'missing ' * 1_100} key"], 0, id="many keys"),
        pytest.param(["MULTI", f"EXISTS {'x' * 20_000} key", "EXEC"], [0], id="long transaction"),
    ],
    ids=str,
)
@pytest.mark.long
def test_read_does_not_see_overdue_data(cluster, server, lines, reply):
    client = sending(server, *lines)
    cluster.run(LONGEST_WAIT_US)
    assert client.take_replies()[len(lines) - 1 :] == [reply]


def test_other_keys_are_not_delayed(cluster, server):
    waiting = sending(server, "GET key")
    other = sending(server, "GET later", "GET first", "SELECT 1", "GET key")
    cluster.settle()
    assert waiting.take_replies() == []
    assert other.take_replies() == [b"v", None, b"OK", b"v"]


def test_waiting_read_does_not_see_a_later_write_of_its_client(cluster, server):
    client = sending(server, "GET key", "GET later")
    cluster.settle()
    client.send("MSET", "key", "new", "later", "new")
    cluster.run(LONGEST_WAIT_US)
    assert client.take_replies() == [None, b"v", b"OK"]


@pytest.mark.long
def test_later_deadlines_do_not_prolong_the_wait(cluster, server):
    fields = range(1, 41)
    sending(cluster.leader, *[f"HSET h {ms} v" for ms in fields])
    sending(cluster.leader, *[f"HPEXPIRE h {ms} FIELDS 1 {ms}" for ms in fields])
    cluster.run(MS)
    stall_disks(cluster)
    client = sending(server, "HEXISTS h 1")
    cluster.run(2 * LONGEST_WAIT_US)
    for each in cluster.up:
        each.complete_write()  # commits one entry, which is too old for the later fields
    cluster.run(RETRY_US)
    assert client.take_replies() == [0]


@pytest.mark.parametrize("role", ["follower"])
def test_waiting_reads_share_few_requests_and_one_entry(cluster, server):
    stall_disks(cluster)
    last_index, packets = cluster.leader.node.raft.last_index, []
    cluster.loses = packets.append
    clients = [sending(server, "GET key") for _ in range(5)]
    cluster.run(20 * RETRY_US)
    assert sum(isinstance(packet.message, ReadIndex) for packet in packets) <= 21
    assert cluster.leader.node.raft.last_index == last_index + 1
    cluster.heal()
    cluster.run(RETRY_US)
    assert [client.take_replies() for client in clients] == [[None]] * 5


@pytest.mark.long
def test_read_times_out_if_nothing_commits(cluster, server):
    stall_disks(cluster)
    client = sending(server, "GET key")
    cluster.run(RETRY_US // 2)
    client.send("GET", "key")  # times out between two retries
    cluster.run(cluster.node_settings.limits.command_timeout_us + SECOND // 10)
    assert [str(error).split()[0] for error in client.take_replies()] == ["UNAVAILABLE"] * 2
    packets = []
    cluster.loses = packets.append
    cluster.run(10 * RETRY_US)
    assert not any(isinstance(packet.message, ReadIndex) for packet in packets), "no more retries"


@pytest.mark.parametrize("role", ["follower"])
def test_waiting_read_survives_a_failover(cluster, server):
    client = sending(server, "GET key")
    cluster.settle()
    cluster.crash(cluster.leader)
    cluster.run_until_led()
    cluster.run(LONGEST_WAIT_US)
    assert client.take_replies() == [None]


@pytest.mark.long
@pytest.mark.parametrize("role", ["single node"])
@pytest.mark.parametrize("arguments", ["", "key", "9 key", "x -1 key", "STREAMS key 0 0"])
def test_malformed_reads_are_answered(cluster, server, arguments):
    """The node looks for a read's keys before the command has validated its arguments."""
    names = [name.decode() for name, command in COMMANDS.items() if "readonly" in command.flags]
    lines = [f"{name.replace('|', ' ')} {arguments}" for name in names]
    clients = [sending(server, line) for line in lines]
    transactions = [sending(server, "MULTI", line, "EXEC") for line in lines]
    stall_disks(cluster)
    cluster.settle()
    cluster.heal()
    cluster.run(LONGEST_WAIT_US)
    assert {len(client.take_replies()) for client in clients} == {1}
    assert {len(client.take_replies()) for client in transactions} == {3}
