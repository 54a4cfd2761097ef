"""The commands of one connection take effect, and are answered, in the order sent."""

import random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from tests.node.memory_cluster import Cluster

from quorate.node.limits import NodeLimits
from quorate.raft.messages import AppendEntries, Forward, ForwardAnswer, ReadIndexAnswer

SECOND = 1_000_000


@pytest.fixture(params=["leader", "follower"])
def server(request, cluster):
    """The server that the client talks to."""
    return cluster.leader if request.param == "leader" else cluster.followers[0]


def is_forward(packet):
    return isinstance(packet.message, Forward)


def test_pipeline_sees_its_writes(cluster, server):
    client = server.connect()
    for number in range(20):
        client.send("APPEND", "k", "x")
        client.send("STRLEN", "k")
        client.send("PING")
        client.send("SET", "l", number)
        client.send("GET", "l")
        client.send("GET", "nothing")
    cluster.settle()
    expected = [
        [length, length, b"PONG", b"OK", b"%d" % (length - 1), None] for length in range(1, 21)
    ]
    assert client.take_replies() == [reply for round_ in expected for reply in round_]


def test_pipeline_in_one_chunk(cluster, server):
    client = server.connect()
    client.send_raw(b"SET k a\r\nGET k\r\nAPPEND k b\r\nGET k\r\nDEL k\r\nGET k\r\n")
    cluster.settle()
    assert client.take_replies() == [b"OK", b"a", 2, b"ab", 1, None]


def test_pipeline_travels_together(cluster, server):
    client = server.connect()
    before = cluster.leader.node.raft.last_index
    for _ in range(50):
        client.send("APPEND", "k", "x")
    for _ in range(50):
        client.send("GET", "k")
    cluster.settle()
    assert client.take_replies() == [*range(1, 51), *[b"x" * 50] * 50]
    assert cluster.leader.node.raft.last_index == before + 1


def test_replies_keep_their_order(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    cluster.holds = is_forward
    client.send("SET", "k", "v")
    client.send("PING")
    client.send("NOSUCH")
    client.send("GET", "k")
    client.send("SELECT", "0")
    cluster.settle()
    assert client.take() == b""
    cluster.release()
    *before, _, _ = replies = client.take_replies()
    assert [str(reply).partition(",")[0] for reply in before] == [
        "b'OK'",
        "b'PONG'",
        "ERR unknown command 'NOSUCH'",
    ]
    assert replies[-2:] == [b"v", b"OK"]


def test_connections_are_independent(cluster):
    follower = cluster.followers[0]
    slow, quick = follower.connect(), follower.connect()
    cluster.holds = is_forward
    slow.send("SET", "k", "v")
    slow.send("GET", "k")
    cluster.settle()
    quick.send("GET", "k")
    quick.send("PING")
    cluster.settle()
    assert quick.take_replies() == [None, b"PONG"]
    assert slow.take() == b""


def test_write_waits_for_reads(cluster):
    follower = cluster.followers[0]
    client, other = follower.connect(), cluster.leader.connect()
    other.send("SET", "k", "old")
    cluster.settle()
    cluster.holds = lambda packet: isinstance(packet.message, ReadIndexAnswer)
    client.send("GET", "k")
    client.send("SET", "k", "new")
    cluster.settle()
    other.send("GET", "k")
    cluster.settle()
    assert other.take_replies() == [b"OK", b"old"]
    cluster.release()
    assert client.take_replies() == [b"old", b"OK"]


def test_lost_write_holds_back_later_ones(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    cluster.loses = is_forward
    client.send("APPEND", "k", "a")
    cluster.settle()
    cluster.loses = lambda _: False
    client.send("APPEND", "k", "b")
    cluster.settle()
    # The second came to the leader and was refused there, so that both come again, in order.
    client.send("GET", "k")
    cluster.settle()
    assert client.take_replies() == [1, 2, b"ab"]


@pytest.mark.long
def test_call_waits_for_plain_writes(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    client.send("QUORATE.SESSION")
    cluster.settle()
    (session,) = client.take_replies()
    lost = []

    def loses(packet):
        if is_forward(packet) and not lost:
            lost.append(packet)
        return packet in lost

    cluster.loses = loses
    client.send("APPEND", "k", "a")
    cluster.settle()
    client.send("ONCE", session, 1, 0, "APPEND", "k", "b")
    client.send("APPEND", "k", "c")
    client.send("GET", "k")
    cluster.run(2 * SECOND)
    assert client.take_replies() == [1, 2, 3, b"abc"]


def test_plain_writes_wait_for_calls(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    client.send("QUORATE.SESSION")
    cluster.settle()
    (session,) = client.take_replies()
    cluster.loses = is_forward
    client.send("ONCE", session, 1, 0, "APPEND", "k", "a")
    client.send("ONCE", session, 2, 0, "APPEND", "k", "a")
    cluster.settle()
    cluster.loses = lambda _: False
    client.send("APPEND", "k", "b")
    cluster.run(2 * SECOND)
    assert sorted(client.take_replies()[:2]) == [1, 2]
    client.send("GET", "k")
    cluster.settle()
    assert client.take_replies() == [b"aab"]


def test_read_waits_for_calls(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    client.send("QUORATE.SESSION")
    cluster.settle()
    (session,) = client.take_replies()
    cluster.loses = is_forward
    client.send("ONCE", session, 1, 0, "APPEND", "k", "a")
    client.send("GET", "k")
    cluster.settle()
    assert client.take() == b""
    cluster.loses = lambda _: False
    cluster.run(2 * SECOND)
    assert client.take_replies() == [1, b"a"]


@pytest.mark.long
def test_order_survives_leader_death(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    leader = cluster.leader
    cluster.loses = lambda packet: isinstance(packet.message, AppendEntries | ForwardAnswer)
    for number in range(5):
        client.send("APPEND", "k", number)
        client.send("GET", "k")
    cluster.settle()
    cluster.loses = lambda _: False
    cluster.crash(leader)
    cluster.run(2 * SECOND)
    assert client.take_replies() == [1, b"0", 2, b"01", 3, b"012", 4, b"0123", 5, b"01234"]


# ---------------------------------------------------------------------- how a connection ends


def test_quit_is_answered_last(cluster):
    client = cluster.followers[0].connect()
    cluster.holds = is_forward
    client.send("SET", "k", "v")
    client.send("GET", "k")
    client.send("QUIT")
    client.send("SET", "k", "too late")
    cluster.settle()
    assert client.take() == b""
    assert not client.is_closed
    cluster.release()
    assert client.take() == b"+OK\r\n$1\r\nv\r\n+OK\r\n"
    assert client.is_closed


def test_protocol_error_comes_last(cluster):
    client = cluster.followers[0].connect()
    cluster.holds = is_forward
    client.send_raw(b"SET k v\r\nGET k\r\n*1\r\n:5\r\nSET k late\r\n", b"SET k later\r\n")
    cluster.settle()
    assert client.take() == b""
    assert not client.is_closed
    cluster.release()
    error = b"-ERR Protocol error: expected '$', got ':'\r\n"
    assert client.take() == b"+OK\r\n$1\r\nv\r\n" + error
    assert client.is_closed
    other = cluster.leader.connect()
    other.send("GET", "k")
    cluster.settle()
    assert other.take() == b"$1\r\nv\r\n"


def test_finished_client_gets_answers(cluster):
    client = cluster.followers[0].connect()
    cluster.holds = is_forward
    client.send("SET", "k", "v")
    client.send("GET", "k")
    client.send("PING")
    cluster.settle()
    client.finish()
    cluster.settle()
    assert not client.is_closed
    cluster.release()
    assert client.take() == b"+OK\r\n$1\r\nv\r\n+PONG\r\n"
    assert client.is_closed


def test_idle_finished_client_is_closed(cluster):
    client = cluster.followers[0].connect()
    client.finish()
    cluster.settle()
    assert client.is_closed


def test_requests_outlive_their_client(cluster):
    follower = cluster.followers[0]
    client, other = follower.connect(), follower.connect()
    cluster.holds = is_forward
    client.send("SET", "k", "v")
    client.send("GET", "k")
    client.send("SET", "k", "waits for the read, and so is never begun")
    cluster.settle()
    client.close()
    cluster.release()
    other.send("GET", "k")
    cluster.settle()
    assert other.take_replies() == [b"v"]
    assert follower.node.status().connections == 1


# ---------------------------------------------------------------------- anything at once


class Model:
    """One connection's commands and the replies that they have if they run in that order."""

    def __init__(self, name):
        self.key = f"key-{name}"
        self.value = b""
        self.expected = []

    def send(self, client, rng):
        match rng.randrange(6):
            case 0:
                client.send("SET", self.key, "x")
                self.value = b"x"
                self.expected.append(b"OK")
            case 1 | 2:
                client.send("APPEND", self.key, "abc")
                self.value += b"abc"
                self.expected.append(len(self.value))
            case 3:
                client.send("GET", self.key)
                self.expected.append(self.value or None)
            case 4:
                client.send("STRLEN", self.key)
                self.expected.append(len(self.value))
            case _:
                client.send("PING")
                self.expected.append(b"PONG")


@pytest.mark.long
@settings(max_examples=settings().max_examples // 10)
@given(seed=st.integers(0, 2**32))
@example(seed=1729)  # a late answer delays a retry for longer than the default timeout
def test_pipelines_through_lost_messages(seed):
    rng = random.Random(seed)
    cluster = Cluster(seed=seed, limits=NodeLimits(command_timeout_us=60 * SECOND))
    cluster.run_until_led()
    connections = [
        (server.connect(), Model(f"{server.id}-{number}"))
        for server in cluster.up
        for number in range(2)
    ]
    for _ in range(30):
        loss = rng.choice([0.0, 0.1, 0.5])
        cluster.loses = lambda _, loss=loss: rng.random() < loss
        for client, model in connections:
            for _ in range(rng.randrange(6)):
                model.send(client, rng)
        cluster.settle()
        cluster.run(rng.randrange(100_000))
    cluster.heal()
    cluster.run(20 * SECOND)  # longer than the longest wait before a retry
    for client, model in connections:
        assert client.take_replies() == model.expected
