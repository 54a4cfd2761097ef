"""Reaches each local limit, and checks that the memory is released afterwards.

The sizes of keys and values are in `test_commands`, those of requests in `tests/wire`.
"""

import gc
import random
import tracemalloc

import pytest
from tests.node.memory_cluster import Cluster
from tests.support.soak import new_seeds

from quorate.node.calls.sizes import pending_bytes
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.limits import NodeLimits
from quorate.raft.messages import Forward, ReadIndex
from quorate.replica.settings import SessionLimits

SECOND = 1_000_000
LARGE_SET = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2000\r\n" + b"v" * 2000 + b"\r\n"


def is_request(packet):
    """Whether a follower asks the leader for something on behalf of clients."""
    return isinstance(packet.message, Forward | ReadIndex)


@pytest.fixture
def new_follower():
    """A cluster and a follower of it, whose requests to the leader are held back."""

    def build(limits=None, session_limits=None):
        cluster = Cluster(limits=limits, session_limits=session_limits)
        cluster.run_until_led()
        cluster.holds = is_request
        return cluster, cluster.followers[0]

    return build


def without_leader(cluster):
    """Crashes all servers but one, and returns that one when it knows that there is no leader."""
    survivor = cluster.followers[0]
    for server in list(cluster.up):
        if server is not survivor:
            cluster.crash(server)
    cluster.run(2 * SECOND)
    return survivor


# ---------------------------------------------------------------------- of one connection


@pytest.mark.parametrize("words", [("SET", "k", "v"), ("GET", "k"), ("QUORATE.SESSION",)])
def test_connection_pending(new_follower, words):
    cluster, server = new_follower(NodeLimits(connection_pending=3))
    client, other = server.connect(), server.connect()
    for _ in range(10):
        client.send(*words)
    cluster.settle()
    assert len(client.unread) == 7
    assert server.node.gateway.clients.is_congested(client.id)
    assert not server.node.gateway.clients.is_congested(other.id)
    cluster.release()
    assert len(client.take_replies()) == 10
    assert not server.node.gateway.clients.is_congested(client.id)


def test_waiting_answers_are_pending(
    new_follower,
):
    cluster, server = new_follower(NodeLimits(connection_pending=3))
    client = server.connect()
    client.send("SET", "k", "v")
    for _ in range(10):
        client.send("PING")
    cluster.settle()
    assert len(client.unread) == 8
    cluster.release()
    assert client.take_replies() == [b"OK", *[b"PONG"] * 10]


def test_large_chunk_is_taken_in_portions(
    new_follower,
):
    cluster, server = new_follower(NodeLimits(connection_pending=3))
    client = server.connect()
    client.send_raw(b"APPEND k x\r\nSTRLEN k\r\nPING\r\n" * 20 + b"QUIT\r\nPING\r\n")
    cluster.settle()
    assert client.take() == b""
    cluster.release()
    rounds = [b":%d\r\n:%d\r\n+PONG\r\n" % (number, number) for number in range(1, 21)]
    assert client.take() == b"".join(rounds) + b"+OK\r\n"
    assert client.is_closed


def test_rest_of_chunk_is_done_before_end(
    new_follower,
):
    cluster, server = new_follower(NodeLimits(connection_pending=3))
    finished, faulty = server.connect(), server.connect()
    finished.send_raw(b"APPEND k x\r\n" * 10)
    finished.finish()
    faulty.send_raw(b"APPEND l x\r\n" * 10 + b"*1\r\n:5\r\nAPPEND l x\r\n")
    cluster.settle()
    assert (finished.take(), faulty.take()) == (b"", b"")
    cluster.release()
    lengths = b"".join(b":%d\r\n" % number for number in range(1, 11))
    assert finished.take() == lengths
    assert faulty.take() == lengths + b"-ERR Protocol error: expected '$', got ':'\r\n"
    assert finished.is_closed
    assert faulty.is_closed


def test_connection_pending_bytes(
    new_follower,
):
    size = pending_bytes([b"SET", b"k", b"v" * 496])
    cluster, server = new_follower(NodeLimits(connection_pending_bytes=2 * size))
    client, other = server.connect(), server.connect()
    for _ in range(10):
        client.send("SET", "k", "v" * 496)
    cluster.settle()
    assert len(client.unread) == 8
    assert not server.node.gateway.clients.is_congested(other.id)
    cluster.release()
    assert client.take_replies() == [b"OK"] * 10


def test_nothing_more_for_client_not_reading(cluster):
    server = cluster.followers[0]
    client = server.connect()
    client.stop_reading()
    for _ in range(5):
        client.send("APPEND", "k", "x")
    cluster.settle()
    assert len(client.unread) == 5
    client.go_on_reading()
    cluster.settle()
    assert client.take_replies() == [1, 2, 3, 4, 5]


def test_client_reads_the_rest_later(
    new_follower,
):
    cluster, server = new_follower()
    client = server.connect()
    for _ in range(5):
        client.send("APPEND", "k", "x")
        client.send("GET", "k")
    cluster.settle()
    client.stop_reading()
    cluster.release()
    assert client.take_replies() == [1]  # this was under way, the rest waits
    client.go_on_reading()
    cluster.settle()
    assert client.take_replies() == [b"x", 2, b"xx", 3, b"xxx", 4, b"xxxx", 5, b"xxxxx"]


@pytest.mark.long
@pytest.mark.parametrize(
    "request_", [b"COMMAND\r\n", b"COMMAND DOCS\r\n", b"INFO\r\n", b"HELLO\r\n", b"PING\r\n"]
)
def test_small_requests_for_large_answers(cluster, request_):
    # One turn sends a client a limited amount of replies. A client that reads gets all of them.
    server = cluster.followers[0]
    client = server.connect()
    count = 1_000 if request_.startswith(b"COMMAND") else 50_000 // len(request_)
    client.send_raw(request_ * count)
    server.turn()
    first = client.take()
    assert len(first) < 1_200_000
    cluster.settle()
    client.send_raw(b"ECHO end\r\n")
    cluster.settle()
    assert (first + client.take()).endswith(b"$3\r\nend\r\n")


@pytest.mark.parametrize("size", [1, 3])
def test_connection_output_bytes(size):
    # Without the limit, a single server would answer all reads in one turn.
    limits = NodeLimits(connection_output_bytes=5000)
    cluster = Cluster(size, limits=limits)
    server = cluster.run_until_led()
    client = server.connect()
    client.send("SET", "k", "v" * 3000)
    cluster.settle()
    client.take()
    client.send_raw(b"GET k\r\n" * 20 + b"APPEND k w\r\nGET k\r\n")
    cluster.settle()
    assert len(client.take_replies()) == 22
    assert server.largest_output < 5000 + 3020  # the last one may exceed the limit


# ---------------------------------------------------------------------- of a whole node


def test_node_pending_bytes(
    new_follower,
):
    size = pending_bytes([b"SET", b"k", b"v" * 496])
    cluster, server = new_follower(NodeLimits(node_pending_bytes=4 * size))
    clients = [server.connect() for _ in range(4)]
    for client in clients:
        for _ in range(5):
            client.send("SET", "k", "v" * 496)
    cluster.settle()
    # At the limit each connection may still have one command under way, so that none starves.
    assert [len(client.unread) for client in clients] == [1, 4, 4, 4]
    cluster.release()
    assert [client.take_replies() for client in clients] == [[b"OK"] * 5] * 4


@pytest.mark.long
@pytest.mark.parametrize(
    "request_",
    [
        b"GET k:%d\r\n",
        b"SET k:%d v\r\n",
        b"ONCE 1 %d 0 SET k v\r\n",
        b"MGET" + b" k:%d" * 50 + b"\r\n",
        b"DEL" + b" k:%d" * 50 + b"\r\n",
        b"GET k:%d\r\n" + b"PING\r\n" * 20,
        b"PING %d\r\n",
    ],
    ids=["GET", "SET", "ONCE", "MGET", "DEL", "GET and PING", "PING"],
)
def test_node_pending_bytes_small_requests(new_follower, request_):
    # The arguments are the smaller part of the memory that a small request takes up.
    limit = 300_000
    cluster, server = new_follower(NodeLimits(node_pending_bytes=limit))
    clients = [server.connect() for _ in range(9)]
    count = 300 // request_.count(b"\n")
    requests = [request_.replace(b"%d", b"%d" % (100_000 + n)) for n in range(count)]
    for client in clients:
        client.send("GET", "k")
    cluster.settle()
    for client in clients:
        client.send_raw(*requests)  # into a queue of the test, which must not be measured
    tracemalloc.start()
    try:
        cluster.settle()
        taken = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert all(server.node.gateway.clients.is_congested(client.id) for client in clients)
    # Writes take up less, because their arguments are encoded as one `bytes`.
    assert 0.2 * limit < taken < 1.5 * limit
    cluster.release()
    assert not any(client.unread for client in clients)


@pytest.mark.long
def test_node_pending_bytes_of_a_chunk(
    new_follower,
):
    size = pending_bytes([b"SET", b"k", b"v"])
    cluster, server = new_follower(NodeLimits(node_pending_bytes=20 * size))
    clients = [server.connect() for _ in range(10)]
    for client in clients:
        client.send_raw(b"SET k v\r\n" * 200)
    # The timeout of a command counts from when it is parsed, so the later ones have not timed out.
    cluster.run(3 * SECOND)
    assert [len(client.take_replies()) for client in clients] == [20, *[1] * 9]
    cluster.release()
    assert sum(client.take_replies().count(b"OK") for client in clients) == 2_000 - 29


def clients_that_ask_for_a_large_value(server, count, *, times):
    """Returns clients that request a reply of 1,009 bytes, `times` each, and do not read."""
    clients = [server.connect() for _ in range(count)]
    for client in clients:
        client.let_replies_pile_up()
        client.send_raw(b"GET large\r\n" * times)
    return clients


@pytest.fixture
def new_server_with_a_large_value():
    """A follower whose table has a value of 1,000 bytes."""

    def build(limits):
        cluster = Cluster(limits=limits)
        cluster.run_until_led()
        server = cluster.followers[0]
        client = server.connect()
        client.send("SET", "large", "v" * 1000)
        cluster.settle()
        assert client.take_replies() == [b"OK"]
        return cluster, server

    return build


@pytest.mark.long
def test_node_output_bytes(
    new_server_with_a_large_value,
):
    cluster, server = new_server_with_a_large_value(NodeLimits(node_output_bytes=5_000))
    clients = clients_that_ask_for_a_large_value(server, 20, times=10)
    cluster.settle()
    assert sum(client.unsent for client in clients) == 5 * 1_009
    # A client without unread replies is still served, one reply at a time.
    other = server.connect()
    other.send_raw(b"APPEND k x\r\nPING\r\nAPPEND k y\r\n")
    cluster.settle()
    assert other.take_replies() == [1, b"PONG", 2]


def test_reading_makes_room_for_replies(
    new_server_with_a_large_value,
):
    cluster, server = new_server_with_a_large_value(NodeLimits(node_output_bytes=5_000))
    clients = clients_that_ask_for_a_large_value(server, 20, times=10)
    for _ in range(100):
        cluster.settle()
        for client in clients:
            client.read_on(client.unsent)
    assert [len(client.take_replies()) for client in clients] == [10] * 20


@pytest.mark.long
def test_readers_share_room_in_turn(
    new_server_with_a_large_value,
):
    cluster, server = new_server_with_a_large_value(NodeLimits(node_output_bytes=5_000))
    clients = [server.connect() for _ in range(20)]
    for client in clients:
        client.send_raw(b"GET large\r\n" * 100)
    cluster.settle()
    assert [len(client.take_replies()) for client in clients] == [100] * 20
    assert server.largest_turn < 5_000 + 1_009


def test_long_reply_does_not_block_earlier_read(
    cluster,
):
    client = cluster.followers[0].connect()
    client.send("GET", "k")
    client.send("ECHO", "x" * 1_500_000)
    cluster.settle()
    assert client.take_replies() == [None, b"x" * 1_500_000]


def test_long_reply_does_not_block_command(
    cluster,
):
    client = cluster.followers[0].connect()
    client.send("SET", "k", "v")
    client.send("GET", "k")
    client.send("SET", "k", "w")
    client.send("ECHO", "x" * 1_500_000)
    cluster.settle()
    assert client.take_replies() == [b"OK", b"v", b"OK", b"x" * 1_500_000]


def test_waiting_replies_leave_room_for_reads():
    cluster = Cluster(limits=NodeLimits(node_output_bytes=5_000))
    cluster.run_until_led()
    clients = [cluster.followers[0].connect() for _ in range(5)]
    for client in clients:
        client.send("GET", "k")
        client.send("ECHO", "x" * 2_000)
        client.send("GET", "k")
    cluster.settle()
    assert [client.take_replies() for client in clients] == [[None, b"x" * 2_000, None]] * 5


def test_heavy_reader_leaves_room_for_others(
    new_server_with_a_large_value,
):
    cluster, server = new_server_with_a_large_value(NodeLimits(node_output_bytes=1_500))
    # A stalled client, not evicted yet, takes up all of the memory except for one reply.
    clients_that_ask_for_a_large_value(server, 1, times=1)
    cluster.settle()
    insatiable, modest = server.connect(), server.connect()
    insatiable.send_raw(b"GET large\r\n" * 50)
    modest.send("GET", "large")
    replies = 0
    for _ in range(100):
        cluster.collect()
        replies += len(insatiable.take_replies())
        packets = cluster.network.take()
        for packet in packets:
            cluster.hand_over(packet)
        if modest.take():
            break
    assert replies <= 10


def test_stalled_client_is_evicted(
    new_server_with_a_large_value,
):
    cluster, server = new_server_with_a_large_value(
        NodeLimits(node_output_bytes=5_000, stalled_client_us=SECOND)
    )
    slow, *stalled = clients_that_ask_for_a_large_value(server, 5, times=1)
    cluster.settle()
    waiting = server.connect()
    waiting.send("GET", "large")
    cluster.run(SECOND // 2)
    slow.read_on(10)
    cluster.run(SECOND // 2 - 1)
    assert waiting.take() == b""
    assert not any(client.is_closed for client in stalled)
    cluster.run(SECOND // 10)
    # Only as many clients are evicted as necessary. One that reads slowly is not, and a request
    # that waited for memory is answered.
    assert [client.is_closed for client in stalled] == [True, False, False, False]
    assert waiting.take_replies() == [b"v" * 1000]
    assert not slow.is_closed
    slow.go_on_reading()
    cluster.settle()
    assert slow.take_replies() == [b"v" * 1000]


def test_stalled_reader_with_requests_is_evicted(
    new_server_with_a_large_value,
):
    cluster, server = new_server_with_a_large_value(
        NodeLimits(
            node_pending_bytes=10_000, connection_output_bytes=1_000, stalled_client_us=SECOND
        )
    )
    stalled = clients_that_ask_for_a_large_value(server, 3, times=1)
    for client in stalled:
        client.send_raw(b"GET large\r\n" + (b"GET " + b"k" * 400 + b"\r\n") * 11)
    cluster.run(2 * SECOND)
    assert not any(client.is_closed for client in stalled)
    other = server.connect()
    other.send("SET", "k", "v")
    cluster.collect()
    # Only as many clients are evicted as necessary, and only when another one has to wait.
    assert [client.is_closed for client in stalled] == [True, False, False]
    assert not server.node.gateway.clients.is_congested(other.id)


@pytest.mark.long
def test_harmless_stalled_client_stays(
    new_server_with_a_large_value,
):
    cluster, server = new_server_with_a_large_value(NodeLimits(node_output_bytes=5_000))
    clients = clients_that_ask_for_a_large_value(server, 4, times=1)
    incomplete = server.connect()
    incomplete.send_raw(LARGE_SET[:-100])
    cluster.run(60 * SECOND)
    assert not any(client.is_closed for client in [*clients, incomplete])
    for client in clients:
        client.go_on_reading()
    cluster.settle()
    assert [client.take_replies() for client in clients] == [[b"v" * 1000]] * 4


def clients_within_a_request(server, count, size):
    """Returns clients that have sent a part of a SET, each one byte more than the one before."""
    clients = [server.connect() for _ in range(count)]
    for number, client in enumerate(clients):
        client.send_raw(LARGE_SET[: size + number])
    return clients


def test_node_incomplete_bytes():
    cluster = Cluster(limits=NodeLimits(node_incomplete_bytes=5_000))
    cluster.run_until_led()
    server = cluster.followers[0]
    clients = clients_within_a_request(server, 10, 1_000)
    cluster.settle()
    may_go_on = [not server.node.gateway.clients.is_congested(client.id) for client in clients]
    assert may_go_on == [client is clients[4] for client in clients]  # the largest of five
    other = server.connect()
    other.send("PING")
    cluster.settle()
    assert other.take_replies() == [b"PONG"]
    for number, client in enumerate(clients):
        client.send_raw(LARGE_SET[1_000 + number :])
    cluster.settle()
    assert [client.take_replies() for client in clients] == [[b"OK"]] * 10


def test_idle_preferred_client_is_evicted():
    limits = NodeLimits(node_incomplete_bytes=3_000, stalled_client_us=SECOND)
    cluster = Cluster(limits=limits)
    cluster.run_until_led()
    server = cluster.followers[0]
    clients = clients_within_a_request(server, 4, 1_000)
    first, second, third, fourth = clients
    cluster.run(SECOND // 2)
    third.send_raw(LARGE_SET[1_002:1_100])
    cluster.run(SECOND - 1)
    assert not any(client.is_closed for client in clients)
    cluster.run(1)
    assert [client.is_closed for client in clients] == [False, False, True, False]
    # The time of the next client counts from now, because only now may it send on.
    cluster.run(SECOND - 1)
    assert not fourth.is_closed
    cluster.run(1)
    assert fourth.is_closed
    for client in (first, second):
        client.send_raw(LARGE_SET[1_000 + clients.index(client) :])
    cluster.settle()
    assert [client.take_replies() for client in (first, second)] == [[b"OK"]] * 2


@pytest.mark.long
@pytest.mark.parametrize("command", [b"SET k v\r\n", b"GET k\r\n"])
def test_preferred_client_is_excused(command):
    limits = NodeLimits(node_incomplete_bytes=1_000, stalled_client_us=SECOND, connection_pending=1)
    cluster = Cluster(limits=limits)
    cluster.run_until_led()
    server = cluster.followers[0]
    for other in cluster.up:
        cluster.isolate(other.id)
    cluster.run_until_shed(server)
    client = server.connect()
    client.send_raw(command + LARGE_SET[:2_000])
    client.send_raw(LARGE_SET[2_000:])
    cluster.run(2 * SECOND)
    assert not client.is_closed
    cluster.run(3 * SECOND)
    assert not client.is_closed
    assert len(client.take_replies()) == 1
    assert not client.unread  # and the rest of the request was read
    cluster.heal()
    cluster.run(3 * SECOND)
    assert len(client.take_replies()) == 1


def test_preferred_client_progresses_by_reading():
    limits = NodeLimits(node_incomplete_bytes=1_000, stalled_client_us=SECOND)
    cluster = Cluster(limits=limits)
    client = cluster.run_until_led().connect()
    client.let_replies_pile_up()
    client.send_raw(b"ECHO " + b"x" * 100 + b"\r\n" + LARGE_SET[:2_000])
    cluster.settle()
    for _ in range(5):
        cluster.run(SECOND - 1)
        client.read_on(10)
    assert not client.is_closed
    cluster.run(SECOND)
    assert client.is_closed


def test_max_connections(cluster):
    cluster = Cluster(1, limits=NodeLimits(max_connections=2))
    server = cluster.run_until_led()
    first, _ = server.connect(), server.connect()
    one_too_many = server.connect()
    one_too_many.send("PING")
    cluster.settle()
    assert one_too_many.take() == b"-ERR max number of clients reached\r\n"
    assert one_too_many.is_closed
    first.close()
    another = server.connect()
    another.send("PING")
    cluster.settle()
    assert another.take() == b"+PONG\r\n"
    assert server.node.status().connections == 2


def test_own_window(
    new_follower,
):
    cluster, server = new_follower(NodeLimits(own_window=2))
    clients = [server.connect() for _ in range(5)]
    for client in clients:
        client.send("APPEND", "k", "x")
    cluster.settle()
    cluster.run(3 * SECOND)
    replies = [str(client.take_replies()[0]).partition(" ")[0] for client in clients]
    assert replies == ["UNKNOWN"] * 2 + ["NOTEXECUTED"] * 3


def test_a_full_window_slides(new_follower):
    cluster, server = new_follower(NodeLimits(own_window=2))
    client = server.connect()
    for _ in range(9):
        client.send("APPEND", "k", "x")
    cluster.release()
    assert client.take_replies() == list(range(1, 10))


@pytest.mark.long
def test_server_window_may_be_smaller(
    new_follower,
):
    # The leader refuses writes beyond its window. The node repeats them when earlier ones are
    # acknowledged.
    cluster, server = new_follower(session_limits=SessionLimits(ordered_window=2))
    client = server.connect()
    for _ in range(9):
        client.send("APPEND", "k", "x")
    cluster.release()
    cluster.run(SECOND)
    assert client.take_replies() == list(range(1, 10))


@pytest.mark.parametrize("words", [("SET", "k", "v"), ("GET", "k"), ("QUORATE.SESSION",)])
def test_command_timeout(new_follower, words):
    cluster, server = new_follower(NodeLimits(command_timeout_us=SECOND // 2))
    client = server.connect()
    client.send(*words)
    cluster.run(SECOND // 2 - 1)
    assert client.take() == b""
    cluster.run(1)
    assert client.take().split()[0] in {b"-UNKNOWN", b"-UNAVAILABLE"}


def test_refused_submission_is_repeated():
    cluster = Cluster(
        1,
        limits=NodeLimits(retry_delay_us=SECOND // 10),
        session_limits=SessionLimits(ordered_window=1),
    )
    server = cluster.run_until_led()
    client = server.connect()
    for _ in range(3):
        client.send("APPEND", "k", "x")
    cluster.settle()
    assert client.take_replies() == [1]
    cluster.run(SECOND // 10 - 1)
    assert client.take_replies() == []
    cluster.run(1)
    assert client.take_replies() == [2]
    cluster.run(SECOND // 10)
    assert client.take_replies() == [3]


# ---------------------------------------------------------------------- of sessions


def open_sessions(cluster, client, count):
    for _ in range(count):
        client.send("QUORATE.SESSION")
    cluster.settle()
    return client.take_replies()


def use(cluster, client, session):
    client.send("ONCE", str(session), 1, 0, "SET", "k", "v")
    cluster.settle()
    (reply,) = client.take_replies()
    return reply.decode() if isinstance(reply, bytes) else str(reply).partition(" ")[0]


def test_longest_idle_session_yields():
    cluster = Cluster(session_limits=SessionLimits(client_sessions=2, protected_ms=1000))
    client = cluster.run_until_led().connect()
    first, second = open_sessions(cluster, client, 2)
    cluster.run(2 * SECOND)
    assert use(cluster, client, first) == "OK"
    (third,) = open_sessions(cluster, client, 1)
    assert use(cluster, client, second) == "SESSIONEXPIRED"
    assert use(cluster, client, first) == "OK"
    assert use(cluster, client, third) == "OK"


def test_active_sessions_do_not_yield():
    cluster = Cluster(session_limits=SessionLimits(client_sessions=2, protected_ms=1000))
    client = cluster.run_until_led().connect()
    first, _, refused = open_sessions(cluster, client, 3)
    assert str(refused) == "TOOMANYSESSIONS all sessions are in use; try again in a minute"
    assert use(cluster, client, first) == "OK"
    # Plain connections need no session of their own.
    client.send("SET", "k", "v")
    cluster.settle()
    assert client.take() == b"+OK\r\n"


@pytest.mark.long
def test_an_idle_session_expires():
    cluster = Cluster(session_limits=SessionLimits(ttl_ms=60_000))
    client = cluster.run_until_led().connect()
    (session,) = open_sessions(cluster, client, 1)
    cluster.run(59 * SECOND)
    assert use(cluster, client, session) == "OK"
    cluster.run(61 * SECOND)
    assert use(cluster, client, session) == "SESSIONEXPIRED"


def test_stored_replies_are_bounded():
    cluster = Cluster(session_limits=SessionLimits(reply_bytes=3))
    client = cluster.run_until_led().connect()
    (session,) = open_sessions(cluster, client, 1)
    for seq in range(1, 5):
        client.send("ONCE", str(session), seq, 0, "SET", "k", "v")
    client.send("ONCE", str(session), 5, 1, "SET", "k", "v")
    cluster.settle()
    assert [str(reply)[:6] for reply in client.take_replies()] == [
        *["b'OK'"] * 3,
        "WINDOW",
        "b'OK'",
    ]


# ---------------------------------------------------------------------- memory is released


def commands(rng):
    """A command of about 500 bytes."""
    value = "v" * 500
    return rng.choice(
        [
            ("SET", "k", value),
            ("GET", "k" * 500),
            ("ONCE", 1, 1, 0, "SET", "k", value),
            ("SET", "k", value, "NX"),
            ("NOSUCH", value),
            ("ECHO", value),
            ("MSET", "k", value, "l"),
        ]
    )


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 1, *new_seeds(3)])
def test_pending_bytes_are_released(seed):
    rng = random.Random(seed)
    limits = NodeLimits(node_pending_bytes=20_000, connection_pending=16)
    cluster = Cluster(limits=limits, seed=seed)
    cluster.run_until_led()
    for _ in range(30):
        server = rng.choice(cluster.up)
        clients = [server.connect() for _ in range(5)]
        loss = rng.choice([0.0, 0.5, 1.0])
        cluster.loses = lambda _, loss=loss: rng.random() < loss
        for client in clients:
            for _ in range(rng.randrange(20)):
                client.send(*commands(rng))
            if rng.random() < 0.2:
                client.stop_reading()
        cluster.run(rng.randrange(200_000))
        for client in clients:
            match rng.randrange(3):
                case 0:
                    client.close()
                case 1:
                    client.finish()
                case _:
                    client.send_raw(b"*1\r\n:1\r\n")
        cluster.run(rng.randrange(4 * SECOND))
        for client in clients:
            client.close()
    cluster.heal()
    cluster.run(5 * SECOND)
    for server in cluster.up:
        # If memory were still counted for clients that left, this would exceed the limit.
        cluster.holds = is_request
        cluster.loses = is_request
        client = server.connect()
        for server_disk in cluster.up:
            server_disk.writes_are_stalled = True
        for _ in range(16):
            client.send("SET", "k", "v" * 700)
        cluster.settle()
        assert not client.unread
        cluster.heal()
        cluster.run(5 * SECOND)
        assert server.node.status().connections == 1
        client.close()


@pytest.mark.long
@pytest.mark.parametrize(
    "words", [("SET", "k"), ("APPEND", "k"), ("ONCE", 1, 1, 0, "SET", "k"), ("GET",)]
)
def test_failed_requests_leave_nothing(cluster, words):
    # An outage may last for hours, and clients keep retrying.
    server = without_leader(cluster)
    cluster.run_until_shed(server)
    value = "v" * 10_000

    def try_often(times):
        for _ in range(times):
            client = server.connect()
            for _ in range(10):
                client.send(*words, value)
            cluster.run(4 * SECOND)
            assert len(client.take_replies()) == 10
        return tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        before = try_often(2)
        assert try_often(10) < before + 300_000
    finally:
        tracemalloc.stop()


def test_connection_works_after_timeouts(cluster):
    server = without_leader(cluster)
    cluster.run_until_shed(server)
    client = server.connect()
    for _ in range(3):
        client.send("GET", "k")
        for _ in range(6):
            client.send("SET", "k", "v" * 1_000_000)
        cluster.run(3 * SECOND)
        assert len(client.take_replies()) == 6  # the fifth value fills 4 MiB
        client.unread.clear()


def test_idle_connections_are_small(cluster):
    # With its 30th attribute, each connection got a dict of 1.6 kB, which CPython does not share.
    server = without_leader(cluster)
    tracemalloc.start()
    try:
        clients = [server.connect() for _ in range(200)]
        snapshot = tracemalloc.take_snapshot()
    finally:
        tracemalloc.stop()
    in_node = snapshot.filter_traces([tracemalloc.Filter(True, "*/quorate/*")])
    assert sum(trace.size for trace in in_node.traces) < len(clients) * 4_500


def test_a_write_of_the_node_itself_makes_no_cycle_of_references(cluster):
    slot = without_leader(cluster).node.parts.get(InFlight).add_first(b"", cluster.now)
    assert not slot.connection.is_last(slot)


@pytest.mark.long
def test_gone_clients_leave_nothing(cluster):
    server = without_leader(cluster)
    value = "v" * 10_000

    def come_and_go(times):
        for _ in range(times):
            for words in [("SET", "k"), ("GET",), ("ONCE", 1, 1, 0, "SET", "k"), ("ECHO",)]:
                client = server.connect()
                client.send(*words, value)
                client.send(*words, value)
                cluster.settle()
                client.close()
            cluster.run(4 * SECOND)
        return tracemalloc.get_traced_memory()[0]

    # A server rarely collects garbage, so there should be no reference cycles.
    gc.disable()
    tracemalloc.start()
    try:
        before = come_and_go(3)
        assert come_and_go(40) < before + 150_000
    finally:
        tracemalloc.stop()
        gc.enable()
