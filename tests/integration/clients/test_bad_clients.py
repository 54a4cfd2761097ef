"""Clients that break the protocol, never read or vanish do not disturb other clients."""

import contextlib
import select
import socket
import time

import pytest
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import real_timeouts

from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.fresh_processes]

SERVE_OPTIONS = PATIENT_FOLLOWERS
MIB = 1024 * 1024


@pytest.fixture
def cluster(shared_cluster):
    return shared_cluster


# --------------------------------------------------------------------- protocol errors


@pytest.mark.long
def test_malformed_request(cluster):
    """`tests/node/connections/test_bad_input.py` has the other errors, and those of commands."""
    node = cluster.nodes[0]
    with cluster.connect(node) as other, cluster.connect(node) as bad:
        assert other.call("SET", "k", "v") == b"OK"
        bad.send(b"GET k\r\n*1\r\n$x\r\n")
        # Earlier commands are answered first, and the connection ends after the error.
        assert bad.replies(3) == [b"v", ErrorReply("ERR", "Protocol error: invalid bulk length")]
        assert bad.is_ended
        assert other.call("GET", "k") == b"v"


@pytest.mark.long
def test_the_last_error_arrives(cluster):
    # Closing a socket with unread data would reset the connection, and the error would be lost.
    with cluster.connect(cluster.nodes[0]) as client:
        client.send(b"*1\r\n:5\r\n" + b"x" * 4 * MIB)
        assert client.replies(2) == [ErrorReply("ERR", "Protocol error: expected '$', got ':'")]
        assert client.is_ended


@pytest.mark.long
def test_endless_data_after_an_error(cluster):
    with cluster.connect(cluster.nodes[0]) as client:
        client.send(b"*1\r\n:5\r\n")
        with pytest.raises(OSError, match=r"reset|Broken pipe"):
            send_without_reading(client, b"PING\r\n", seconds=20)


@pytest.mark.long
def test_the_largest_key_and_value(cluster):
    key, value = b"k" * 64 * 1024, b"v" * 16 * MIB
    with cluster.connect(cluster.nodes[0]) as client:
        assert client.call("SET", key, value) == b"OK"
        assert client.call("GET", key) == value
        assert isinstance(client.call("SET", key, value + b"x"), ErrorReply)
        assert client.call("STRLEN", key) == len(value)
        assert client.call("DEL", key) == 1


# --------------------------------------------------------------------- clients that never read


def send_without_reading(client, request, *, seconds):
    """Repeats a request as fast as the socket takes it; returns the number of bytes sent."""
    client.socket.setblocking(False)
    data = request * max(1, 256 * 1024 // len(request))
    sent = 0
    deadline = time.perf_counter() + seconds
    while (left := deadline - time.perf_counter()) > 0:
        if select.select([], [client.socket], [], left)[1]:
            with contextlib.suppress(BlockingIOError):
                sent += client.socket.send(data[sent % len(data) :])
    client.socket.settimeout(HANG_S)
    return sent


def check_others_are_served(cluster):
    """Checks writes and reads through each node; on a busy machine some may time out first."""
    for node in cluster.nodes:
        with cluster.connect(node) as client:
            eventually(lambda: client.call("SET", "k", "v") == b"OK", "a write")
            eventually(lambda: client.call("GET", "k") == b"v", "a read")


@pytest.fixture(params=["leader", "follower"])
def node(request, cluster):
    return cluster.leader() if request.param == "leader" else cluster.followers()[0]


@pytest.mark.long
@pytest.mark.parametrize(
    ("role", "request_", "connections", "limit"),
    [
        ("leader", ("GET", "large"), 1, 32 * MIB),
        ("follower", ("GET", "large"), 1, 32 * MIB),
        ("leader", ("GET", "large"), 8, 64 * MIB),
        # The limits for all clients together: 64 MiB of replies and one more, 64 MiB of pending
        # requests, 16 MiB of unparsed data, and for each client 4 KiB of parsed data, which take 30
        # KiB: 151 MiB. Allocators keep the rest.
        ("leader", ("GET", "large"), 200, 192 * MIB),
        ("follower", ("GET", "large"), 200, 192 * MIB),
        ("leader", ("SET", "small", "v"), 4, 64 * MIB),
        ("leader", ("SET", "large", b"v" * MIB), 4, 192 * MIB),
        ("follower", ("SET", "large", b"v" * MIB), 4, 192 * MIB),
        ("leader", ("PING",), 4, 64 * MIB),
        ("leader", ("COMMAND",), 4, 64 * MIB),
        ("leader", ("INFO",), 4, 64 * MIB),
        ("leader", ("NOSUCH",), 4, 64 * MIB),
    ],
    ids=lambda value: " ".join(map(str, value))[:10] if type(value) is tuple else None,
)
@pytest.mark.real_timeouts
def test_clients_that_never_read(cluster, role, request_, connections, limit):
    node = cluster.leader() if role == "leader" else cluster.followers()[0]
    term = cluster.status(node).term
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(cluster.connect(node)) for _ in range(connections)]
        eventually(lambda: clients[0].call("SET", "large", b"v" * MIB) == b"OK", "a write")
        before = cluster.memory_bytes(node)
        log_before = cluster.status(node).raft_state_bytes
        sent = [
            send_without_reading(client, encode_command(*request_), seconds=0.6 / connections)
            for client in clients
        ]
        check_others_are_served(cluster)
        growth = cluster.memory_bytes(node) - before
        # Committed writes stay in the log; their number depends on the machine's speed.
        growth -= cluster.status(node).raft_state_bytes - log_before
    print(f"sent {sum(sent) / MIB:.1f} MiB, the node grew by {growth / MIB:.1f} MiB")
    assert growth < limit
    assert cluster.status(node).term == term


@pytest.mark.long
def test_writes_without_a_majority(start_cluster):
    cluster = start_cluster(serve_options=["--command-timeout-s", "1"])
    node, followers = cluster.leader(), cluster.followers()
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(cluster.connect(node)) for _ in range(8)]
        before = cluster.memory_bytes(node)
        with real_timeouts(), cluster.paused(*followers):
            request = encode_command("APPEND", "flood", b"x" * 1000)
            sent = sum(send_without_reading(client, request, seconds=0.15) for client in clients)
            growth = cluster.memory_bytes(node) - before
            (reply,) = clients[0].replies(1)
    # Most of the data is in the kernel's buffers, several MiB at each end.
    print(f"sent {sent / MIB:.1f} MiB, the node grew by {growth / MIB:.1f} MiB")
    assert growth < 64 * MIB
    assert isinstance(reply, ErrorReply)
    assert reply.code in {"NOTEXECUTED", "UNKNOWN"}


# --------------------------------------------------------------------- broken connections


@pytest.mark.long
@pytest.mark.parametrize("ending", ["close", "reset"])
def test_a_broken_pipeline(cluster, node, ending):
    key = f"vanished-{node}-{ending}"
    with cluster.connect(node) as other:
        with cluster.connect(node) as client:
            pipeline = b"".join(encode_command("APPEND", key, f"{n};") for n in range(3_000))
            client.send(pipeline[:-5])
            if ending == "reset":
                client.reset()
        assert other.call("SET", "k", "v") == b"OK"
        eventually(lambda: cluster.status(node).connections <= 2, "the connection is closed")
        value = other.call("GET", key) or b""
        # The appends that were executed are the first ones, in order and without a gap.
        assert isinstance(value, bytes)
        assert "".join(f"{n};" for n in range(3_000)).encode().startswith(value)


@pytest.mark.long
def test_a_half_closed_connection(cluster, node):
    with cluster.connect(node) as client:
        client.call("DEL", "half")
        client.send(encode_command("APPEND", "half", "x") * 100 + encode_command("GET", "half"))
        client.socket.shutdown(socket.SHUT_WR)
        assert client.replies(200) == [*range(1, 101), b"x" * 100]
        assert client.is_ended
