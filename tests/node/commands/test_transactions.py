"""Transactions of several connections, compared with an unmodified Redis, and their limits."""

from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.redis_server import needs_redis, running_redis
from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.node.limits import NodeLimits
from quorate.protocol.levels import Since
from quorate.wire.announcement import Levels
from quorate.wire.resp_limits import LargeRequestLimits


@pytest.fixture
def levels():
    return Levels(1, 2)


def ask(cluster, client, *lines):
    """Returns the replies to commands that are sent together."""
    for line in lines:
        client.send(*line.split())
    cluster.settle()
    return client.take_replies()


def errors(replies):
    return [str(reply) for reply in replies]


keys = st.sampled_from(["a", "b"])
lines = st.one_of(
    st.sampled_from(["MULTI", "EXEC", "MULTI", "EXEC", "DISCARD", "UNWATCH", "PING", "ECHO x"]),
    st.builds("WATCH {}".format, keys),
    st.builds("SET {} 1".format, keys),
    st.builds("INCR {}".format, keys),
    st.builds("APPEND {} x".format, keys),
    st.builds("GET {}".format, keys),
    st.builds("GETDEL {}".format, keys),
    st.builds("SETNX {} 5".format, keys),
    st.sampled_from(["GET", "NOSUCH x", "SET a 1 XX NX", "SELECT 0", "RESET", "MGET a b"]),
    st.sampled_from(["MULTI", "EXEC", "SELECT 1", "CONFIG GET databases"]),
    st.sampled_from(["MULTI", "EXEC", "CLIENT SETNAME n", "CLIENT GETNAME", "AUTH x"]),
)


@pytest.fixture(scope="module")
def connect():
    with running_redis() as connect:
        yield connect


@pytest.mark.long
@needs_redis()
@given(steps=st.lists(st.tuples(st.sampled_from([0, 1, 1]), lines), max_size=25))
def test_same_as_redis(connect, steps):
    cluster = Cluster(1, levels=Levels(1, 2))
    server = cluster.run_until_led()
    cluster.settle()
    ours = [server.connect(), server.connect()]
    with closing(connect()) as one, closing(connect()) as other:
        one.execute("FLUSHALL")
        for which, line in steps:
            expected = (one, other)[which].execute(*line.split())
            (reply,) = ask(cluster, ours[which], line)
            assert str(reply) == str(expected), line


@pytest.mark.parametrize("key", ["present", "missing"])
def test_del_counts_as_a_change_even_of_a_missing_key(cluster, key):
    """Redis counts only a key that was present."""
    watcher, other = cluster.leader.connect(), cluster.leader.connect()
    ask(cluster, watcher, "SET present 1", f"WATCH {key}")
    ask(cluster, other, f"DEL {key}")
    assert ask(cluster, watcher, "MULTI", "EXEC") == [b"OK", None]


@pytest.mark.parametrize("levels", [Levels(1, Since.EXACT_RETRY)])
@pytest.mark.parametrize("queued", [[], ["GET k"], ["INCR k"]])
def test_needless_abort_does_not_recur_on_any_node(cluster, queued):
    lines = "WATCH k", "DEL k", "MULTI", *queued, "EXEC"
    assert ask(cluster, cluster.leader.connect(), *lines)[-1] is None
    assert len(ask(cluster, cluster.followers[0].connect(), *lines)[-1]) == len(queued)


def in_one_piece(*lines):
    return b"".join(encode(*line.split()) for line in lines)


@pytest.mark.parametrize("levels", [Levels(1, Since.READ_TRANSACTIONS)])
@pytest.mark.parametrize(("line", "reply"), [("INCR k", b":1\r\n"), ("GET k", b"$-1\r\n")])
def test_transaction_in_one_piece_is_answered_in_one_piece(cluster, line, reply):
    client = cluster.leader.connect()
    client.send_raw(in_one_piece("MULTI", line, "EXEC"))
    cluster.settle()
    assert client.take() == b"+OK\r\n+QUEUED\r\n*1\r\n" + reply
    assert cluster.leader.node.meter.client_traffic.writes == 1


@pytest.mark.long
@pytest.mark.parametrize("levels", [Levels(1, Since.READ_TRANSACTIONS)])
@pytest.mark.parametrize(("line", "code"), [("INCR k", b"-UNKNOWN "), ("GET k", b"-UNAVAILABLE ")])
def test_transaction_in_one_piece_is_answered_without_a_majority(cluster, line, code):
    leader = cluster.leader
    client = leader.connect()
    cluster.isolate(leader.node.raft.me)
    client.send_raw(in_one_piece("MULTI", line, "EXEC"))
    cluster.run(NodeLimits().command_timeout_us + SECOND)
    assert client.take().startswith(b"+OK\r\n+QUEUED\r\n" + code)


@pytest.mark.parametrize("pending", [1, 1024])
def test_transactions_are_answered_after_the_client_has_finished(levels, pending):
    cluster = Cluster(levels=levels, limits=NodeLimits(connection_pending=pending))
    cluster.run_until_led()
    client = cluster.leader.connect()
    client.send_raw(in_one_piece(*["MULTI", "INCR k", "EXEC"] * 2, "MULTI", "INCR k"))
    client.finish()
    cluster.settle()
    queued = b"+OK\r\n+QUEUED\r\n"
    assert client.take() == queued + b"*1\r\n:1\r\n" + queued + b"*1\r\n:2\r\n" + queued


def test_replies_of_transactions_keep_their_order_in_any_two_pieces(cluster):
    client = cluster.leader.connect()
    steps = [
        ("SET k 1", b"+OK"),
        *[("MULTI", b"+OK"), ("INCR k", b"+QUEUED"), ("EXEC", b"*1\r\n:2")],
        *[("MULTI", b"+OK"), ("INCR k", b"+QUEUED"), ("DISCARD", b"+OK")],
        *[("MULTI", b"+OK"), ("MULTI", b"-ERR MULTI calls can not be nested"), ("EXEC", b"*0")],
        *[("MULTI", b"+OK"), ("GET k", b"+QUEUED"), ("EXEC", b"*1\r\n$1\r\n2")],
    ]
    for cut in range(1, len(steps)):
        for part in (steps[:cut], steps[cut:]):
            client.send_raw(in_one_piece(*[line for line, _ in part]))
            cluster.settle()
            assert client.take() == b"".join(reply + b"\r\n" for _, reply in part)


@pytest.mark.parametrize("place", ["leader", "follower"])
def test_pipeline_with_watch(cluster, place):
    server = cluster.leader if place == "leader" else cluster.followers[0]
    client, other = server.connect(), cluster.leader.connect()
    lines = ["SET k 1", "WATCH k", "GET k", "MULTI", "INCR k", "GET k", "EXEC", "GET k"]
    replies = [b"OK", b"OK", b"1", b"OK", b"QUEUED", b"QUEUED", [2, b"2"], b"2"]
    assert ask(cluster, client, *lines) == replies
    assert ask(cluster, client, "WATCH k", "MULTI", "SET k mine") == [b"OK", b"OK", b"QUEUED"]
    assert ask(cluster, other, "SET k theirs") == [b"OK"]
    assert ask(cluster, client, "EXEC", "GET k") == [None, b"theirs"]


def test_transaction_survives_a_change_of_leader(cluster):
    client = cluster.followers[0].connect()
    ask(cluster, client, "SET k 1", "WATCH k", "MULTI", "INCR k", "INCR k")
    cluster.isolate(cluster.leader.id)
    cluster.run_until_led()
    client.send("EXEC")
    cluster.run(SECOND)
    assert client.take_replies() == [[2, 3]]


def test_watch_without_answer_aborts(cluster):
    """Programs send the rest together with `WATCH`, and do not expect it to fail."""
    server = cluster.followers[0]
    cluster.isolate(server.id)
    cluster.run_until_shed(server)
    client = server.connect()
    for line in ("WATCH k", "MULTI", "SET k v", "EXEC"):
        client.send(*line.split())
    cluster.run(NodeLimits().command_timeout_us)
    cluster.heal()
    cluster.run(SECOND)
    unavailable, ok, queued, aborted = errors(client.take_replies())
    assert unavailable.startswith("UNAVAILABLE")
    assert (ok, queued) == ("b'OK'", "b'QUEUED'")
    assert aborted.startswith("EXECABORT")
    assert ask(cluster, client, "GET k", "MULTI", "EXEC") == [None, b"OK", []]


def test_lost_watch_is_not_forgotten(cluster):
    server = cluster.followers[0]
    cluster.isolate(server.id)
    cluster.run_until_shed(server)
    client = server.connect()
    client.send("WATCH", "a")
    cluster.run(NodeLimits().command_timeout_us)
    cluster.heal()
    cluster.run(SECOND)
    assert errors(client.take_replies())[0].startswith("UNAVAILABLE")
    *_, aborted = errors(ask(cluster, client, "WATCH b", "MULTI", "SET a v", "EXEC"))
    assert aborted.startswith("EXECABORT")


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "refusal"),
    [
        ("HELLO 3", "ERR Command not allowed inside a transaction"),
        ("CLIENT reply OFF", "ERR Command not allowed inside a transaction"),
        ("QUORATE.SESSION", "ERR Command not allowed inside a transaction"),
        ("SELECT 16", "ERR DB index is out of range"),
        ("SELECT 01", "ERR value is not an integer or out of range"),
        (f"DEL {'k' * 70_000}", "ERR key exceeds maximum allowed size (65536 bytes)"),
    ],
)
def test_what_a_transaction_cannot_have(cluster, line, refusal):
    client = cluster.leader.connect()
    _, _, refused, aborted, value = errors(
        ask(cluster, client, "MULTI", "SET k v", line, "EXEC", "GET k")
    )
    assert refused == refusal
    assert aborted == "EXECABORT Transaction discarded because of previous errors."
    assert value == "None"


def test_transaction_has_a_size():
    limits = NodeLimits(large_request=LargeRequestLimits(max_request_bytes=10_000))
    cluster = Cluster(1, limits=limits, levels=Levels(1, 2))
    client = cluster.run_until_led().connect()
    cluster.settle()
    value = "v" * 4000
    replies = errors(ask(cluster, client, "MULTI", *[f"SET k {value}"] * 3, "EXEC", "GET k"))
    assert replies[3] == "ERR transaction exceeds maximum allowed size (10000 bytes)"
    assert replies[4].startswith("EXECABORT")
    assert replies[5] == "None"


def test_transaction_has_a_length():
    cluster = Cluster(1, limits=NodeLimits(transaction_commands=3), levels=Levels(1, 2))
    client = cluster.run_until_led().connect()
    cluster.settle()
    assert ask(cluster, client, "MULTI", *["INCR k"] * 3, "EXEC")[-1] == [1, 2, 3]
    *_, refused, aborted = errors(ask(cluster, client, "MULTI", *["INCR k"] * 4, "EXEC"))
    assert refused == "ERR transaction exceeds maximum allowed length (3 commands)"
    assert aborted.startswith("EXECABORT")


def test_wrong_call_fails_alone(cluster):
    client = cluster.leader.connect()
    *_, replies = ask(cluster, client, "MULTI", "SET k v NX XX", "SET k v", "INCR k", "EXEC")
    assert errors(replies) == [
        "ERR syntax error",
        "b'OK'",
        "ERR value is not an integer or out of range",
    ]


def test_unfinished_transactions_take_no_more_than_their_memory():
    limits = NodeLimits(node_incomplete_bytes=100_000)
    cluster = Cluster(1, limits=limits, levels=Levels(1, 2))
    server = cluster.run_until_led()
    cluster.settle()
    clients = [server.connect() for _ in range(10)]
    for client in clients:
        ask(cluster, client, "MULTI", *["SET k " + "v" * 5000] * 4)
    assert server.node.gateway.connections == 10
    cluster.run(limits.stalled_client_us)
    assert server.node.gateway.connections < 10
    assert ask(cluster, server.connect(), "SET k v") == [b"OK"]


@pytest.mark.long
def test_memory_of_a_finished_transaction_is_free():
    limits = NodeLimits(node_incomplete_bytes=1_000_000)
    cluster = Cluster(1, limits=limits, levels=Levels(1, 2))
    server = cluster.run_until_led()
    cluster.settle()
    commands = encode("GET", "k") + encode("MULTI") + encode("SET", "k", "v" * 1000) * 500
    for _ in range(5):
        server.connect().send_raw(commands + encode("EXEC"))
    cluster.settle()
    cluster.run(limits.stalled_client_us)
    assert server.node.gateway.connections == 5


def test_transaction_in_one_command(levels):
    cluster = Cluster(1, levels=levels)
    client = cluster.run_until_led().connect()
    cluster.settle()
    assert ask(cluster, client, "SET a 1", "HSET h f v") == [b"OK", 1]
    index, values = ask(cluster, client, "QUORATE.READ a missing")[0]
    assert values == [b"1", None]
    checked = f"2 {index} 1 a {index} 0 missing"
    write = f"QUORATE.EXEC {checked} 3 SET a 2 2 GET a 2 INCR h"
    ok, value, error = ask(cluster, client, write)[0]
    assert (ok, value, str(error)[:9]) == (b"OK", b"2", "WRONGTYPE")
    assert ask(cluster, client, write, "GET a") == [None, b"2"]
    assert ask(cluster, client, "QUORATE.EXEC 0") == [[]]


def test_transaction_of_a_session_executes_once(levels):
    cluster = Cluster(1, levels=levels)
    client = cluster.run_until_led().connect()
    cluster.settle()
    (session,) = ask(cluster, client, "QUORATE.SESSION")
    once = f"ONCE {session} 1 0 QUORATE.EXEC 0 2 INCR a 3 SET b 1"
    assert ask(cluster, client, once, once) == [[1, b"OK"], [1, b"OK"]]


def test_transaction_in_one_command_has_the_same_limit(levels):
    cluster = Cluster(1, limits=NodeLimits(transaction_commands=2), levels=levels)
    client = cluster.run_until_led().connect()
    cluster.settle()
    assert ask(cluster, client, "QUORATE.EXEC 0 1 PING 1 PING") == [[b"PONG", b"PONG"]]
    (refusal,) = ask(cluster, client, "QUORATE.EXEC 0 1 PING 1 PING 1 PING")
    assert "maximum allowed length (2 commands)" in str(refusal)


@pytest.mark.long
@pytest.mark.parametrize(
    ("call", "text"),
    [
        ("QUORATE.EXEC", "wrong number of arguments"),
        ("QUORATE.EXEC x", "watched is not a whole number"),
        ("QUORATE.EXEC 1 5 1", "ends in the middle"),
        ("QUORATE.EXEC 0 3 SET a", "ends in the middle"),
        ("QUORATE.EXEC 0 0", "the number of words"),
        ("QUORATE.EXEC 0 1 NOSUCH", "unknown command"),
        ("QUORATE.EXEC 0 1 SET", "wrong number of arguments for 'set'"),
        ("QUORATE.EXEC 0 1 MULTI", "not allowed inside a transaction"),
        ("QUORATE.EXEC 0 2 SELECT 3 3 SET k v", "SELECT of another database"),
        ("QUORATE.READ h", "WRONGTYPE"),
    ],
)
def test_malformed_transaction_in_one_command(levels, call, text):
    cluster = Cluster(1, levels=levels)
    client = cluster.run_until_led().connect()
    cluster.settle()
    ask(cluster, client, "HSET h f v")
    assert text in str(ask(cluster, client, call)[0])
