"""Pipelines that take longer than the timeout of a command: each command has its own timeout."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.limits import NodeLimits
from quorate.wire.announcement import Levels


def sync_all(cluster):
    """Completes the write of each disk after half a second."""
    cluster.run(SECOND // 2)
    for server in cluster.up:
        server.complete_write()
    cluster.settle()


@pytest.mark.long
@pytest.mark.parametrize("place", ["leader", "follower"])
@pytest.mark.parametrize("nodes", [3, 5])
def test_mixed_pipeline_gets_its_time(place, nodes):
    cluster = Cluster(nodes)
    leader = cluster.run_until_led()
    client = (leader if place == "leader" else cluster.followers[0]).connect()
    client.send("QUORATE.SESSION")
    cluster.settle()
    (session,) = client.take_replies()
    for server in cluster.up:
        server.writes_are_stalled = True
    for seq in range(1, 31):
        client.send("APPEND", "k", "x")
        client.send("STRLEN", "k")
        client.send("ONCE", session, seq, seq - 1, "APPEND", "k", "x")
    began = cluster.now
    replies = []
    while len(replies) < 90:
        sync_all(cluster)
        replies += client.take_replies()
    assert replies == [n for length in range(1, 61, 2) for n in (length, length, length + 1)]
    assert cluster.now - began > 2 * NodeLimits().command_timeout_us


def test_timeout_includes_waiting_commands(
    cluster,
):
    client = cluster.leader.connect()
    cluster.isolate(cluster.leader.id)
    client.send("QUORATE.SESSION")
    for _ in range(30):
        client.send("APPEND", "k", "x")
        client.send("GET", "k")
    timeout = NodeLimits().command_timeout_us
    cluster.run(timeout - 1)
    assert client.take() == b""
    cluster.run(1)
    codes = [str(reply).split()[0] for reply in client.take_replies()]
    assert codes == ["UNKNOWN", *["NOTEXECUTED", "UNAVAILABLE"] * 30]


@pytest.mark.long
def test_alternating_pipeline_needs_few_syncs(cluster):
    for server in cluster.up:
        client = server.connect()
        client.send("SET", "k", 0)
        cluster.settle()
        for number in range(1, 401):
            client.send("GET", "k")
            client.send("SET", "k", number)
        client.send("GET", "k")
        client.take()
        for other in cluster.up:
            other.writes_are_stalled = True
        replies = []
        syncs = 0
        while len(replies) < 801:
            sync_all(cluster)
            replies += client.take_replies()
            syncs += 1
        assert replies == [n for k in range(400) for n in (b"%d" % k, b"OK")] + [b"400"]
        assert syncs < 12
        cluster.heal()


def test_waiting_replies_are_bounded():
    """Each read returns another value. Without the limit, all replies would be made at once."""
    limits = NodeLimits(connection_output_bytes=100_000)
    cluster = Cluster(3, limits=limits)
    client = cluster.run_until_led().connect()
    client.send("SET", "k", b"x" * 30_000)
    cluster.settle()
    client.take()
    for server in cluster.up:
        server.writes_are_stalled = True
    client.send("PING")
    for _ in range(20):
        client.send("APPEND", "k", "x")
        client.send("GET", "k")
    sizes = []
    while sum(sizes) < 20 * 30_000:
        sync_all(cluster)
        sizes.append(len(client.take()))
    assert max(sizes) <= limits.connection_output_bytes + 31_000


@pytest.mark.parametrize("is_once", [False, True])
@pytest.mark.long
def test_old_values_in_replies_are_bounded(is_once):
    """The reply to each write is a value that was stored before."""
    limits = NodeLimits(connection_pending_bytes=100_000)
    cluster = Cluster(3, limits=limits, levels=Levels(1, 2))
    client = cluster.run_until_led().connect()
    client.send("QUORATE.SESSION")
    client.send("MSET", *[word for number in range(20) for word in (number, b"x" * 30_000)])
    cluster.settle()
    session, _ = client.take_replies()
    for server in cluster.up:
        server.writes_are_stalled = True
    for number in range(20):
        once = ("ONCE", session, number + 1, 0) if is_once else ()
        client.send(*once, "SET", number, "y", "get")
    sizes = []
    while sum(sizes) < 20 * 30_000:
        sync_all(cluster)
        sizes.append(len(client.take()))
    assert max(sizes) <= limits.connection_pending_bytes + 31_000


keys = st.sampled_from(["a", "b", "c"])
commands = st.lists(
    st.one_of(
        st.tuples(st.sampled_from(["GET", "STRLEN", "EXISTS", "DEL"]), keys),
        st.tuples(st.sampled_from(["SET", "APPEND"]), keys, st.sampled_from(["x", "yz"])),
        st.tuples(st.just("MGET"), keys, keys),
        st.tuples(st.just("MSET"), keys, st.just("1"), keys, st.just("2")),
        st.tuples(st.sampled_from(["DBSIZE", "PING"])),
    ),
    max_size=30,
)


def expected(table, command):
    """The reply to one command, executed alone."""
    name, *arguments = command
    key = arguments[0] if arguments else ""
    values = [table[k].encode() if k in table else None for k in arguments]
    match name:
        case "GET":
            return values[0]
        case "MGET":
            return values
        case "STRLEN":
            return len(table.get(key, ""))
        case "EXISTS":
            return int(key in table)
        case "DBSIZE":
            return len(table)
        case "DEL":
            return int(table.pop(key, None) is not None)
        case "APPEND":
            table[key] = table.get(key, "") + arguments[1]
            return len(table[key])
        case "SET" | "MSET":
            table.update(zip(arguments[::2], arguments[1::2], strict=True))
            return b"OK"
        case _:
            return b"PONG"


@pytest.mark.long
@settings(max_examples=settings().max_examples // 2)
@given(pipelines=st.lists(commands, max_size=3), is_leader=st.booleans())
def test_pipeline_equals_single_commands(pipelines, *, is_leader):
    cluster = Cluster(3)
    leader = cluster.run_until_led()
    client = (leader if is_leader else cluster.followers[0]).connect()
    table = {}
    for pipeline in pipelines:
        for command in pipeline:
            client.send(*command)
        cluster.settle()
        assert client.take_replies() == [expected(table, command) for command in pipeline]


@pytest.mark.long
@pytest.mark.parametrize("nodes", [3, 5])
def test_commands_wait_for_slow_reader(nodes):
    """A reply of 1 MB takes 8.5 s over a line of 1 Mbit/s."""
    cluster = Cluster(nodes)
    cluster.run_until_led()
    client = cluster.leader.connect()
    client.send("SET", "k", b"x" * 1024 * 1024)
    for _ in range(3):
        client.send("GET", "k")
        client.send("APPEND", "n", "x")
        client.send("STRLEN", "n")
    replies = []
    for _ in range(4):
        client.let_replies_pile_up()
        cluster.run(10 * SECOND)
        replies += client.take_replies()
        client.go_on_reading()
    cluster.settle()
    replies += client.take_replies()
    lengths = [len(reply) if isinstance(reply, bytes) else reply for reply in replies]
    assert lengths == [2, *(n for count in (1, 2, 3) for n in (1024 * 1024, count, count))]


@pytest.mark.long
def test_waiting_command_gets_its_time(cluster):
    """A command whose client reads the earlier reply just when the timeout would have ended."""
    client = cluster.leader.connect()
    client.send("SET", "k", b"x" * 1024 * 1024)
    cluster.settle()
    client.take()
    client.let_replies_pile_up()
    client.send("GET", "k")
    client.send("APPEND", "n", "x")
    client.send("GET", "n")
    cluster.run(NodeLimits().command_timeout_us - 1)
    cluster.now += 1
    client.go_on_reading()
    cluster.settle()
    assert client.take_replies()[1:] == [1, b"x"]
