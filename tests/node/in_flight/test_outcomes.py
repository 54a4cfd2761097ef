"""The reply to a command that times out, and whether the command may still be executed."""

import msgspec
import pytest
from tests.node.memory_cluster import LEVEL_1, Cluster

from quorate.codec.batch import OpenedSession, SubmissionOutcomes, encode_results
from quorate.node.calls.replies import NO_MAJORITY
from quorate.node.limits import NodeLimits
from quorate.raft.messages import Forward, ForwardAnswer
from quorate.replica.settings import SessionLimits
from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.long

SECOND = 1_000_000
TIMEOUT = NodeLimits().command_timeout_us
UNTIL_SHED = 5 * SECOND
"""By then a node without a leader has shed its clients; later ones get their whole timeout."""
UNKNOWN = b"-UNKNOWN the outcome is unknown: it may have been executed, once\r\n"
NOT_EXECUTED = b"-NOTEXECUTED it did not reach a log in time, and will never be executed\r\n"
UNAVAILABLE = b"-UNAVAILABLE the read could not be confirmed in time\r\n"


@pytest.fixture(params=[LEVEL_1, LEVELS], ids=str)
def levels(request):
    return request.param


def is_forward(packet):
    return isinstance(packet.message, Forward)


def stop_all_but(cluster, survivor):
    for server in list(cluster.up):
        if server.id != survivor:
            cluster.crash(server)


def value_of(cluster, key):
    """Returns the value that a linearizable read gives."""
    client = cluster.up[0].connect()
    client.send("GET", key)
    cluster.run(2 * SECOND)
    (reply,) = client.take_replies()
    assert reply is None or isinstance(reply, bytes)
    return reply


# ---------------------------------------------------------------------- no majority


def test_no_leader_means_not_executed(
    cluster,
):
    survivor = cluster.followers[0]
    stop_all_but(cluster, survivor.id)
    cluster.run(UNTIL_SHED)
    clients = [survivor.connect() for _ in range(4)]
    clients[0].send("SET", "k", "v")
    clients[1].send("GET", "k")
    clients[2].send("ONCE", 4, 1, 0, "SET", "k", "v")
    clients[3].send("QUORATE.SESSION")
    cluster.run(TIMEOUT - 1)
    assert [client.take() for client in clients] == [b"", b"", NO_MAJORITY, b""]
    cluster.run(1)
    assert [client.take() for client in clients] == [NOT_EXECUTED, UNAVAILABLE, b"", NOT_EXECUTED]
    assert not any(client.is_closed for client in clients)


def test_not_executed_never_shows_up(
    cluster,
):
    survivor = cluster.followers[0]
    stop_all_but(cluster, survivor.id)
    cluster.run(2 * SECOND)
    client = survivor.connect()
    client.send("APPEND", "k", "x")
    client.send("ONCE", 4, 1, 0, "APPEND", "k", "x")
    cluster.run(TIMEOUT)
    assert client.take() == NOT_EXECUTED * 2
    for server in cluster.servers.values():
        if server is not survivor:
            cluster.restart(server)
    cluster.run(3 * SECOND)
    assert value_of(cluster, "k") is None


def test_commands_wait_for_a_leader(cluster):
    follower = cluster.followers[0]
    client = follower.connect()
    cluster.crash(cluster.leader)
    client.send("APPEND", "k", "x")
    client.send("GET", "k")
    client.send("QUORATE.SESSION")
    cluster.settle()
    assert client.take() == b""
    cluster.run(2 * SECOND)
    length, value, session = client.take_replies()
    assert (length, value) == (1, b"x")
    assert session > 0


def test_lonely_leader_reports_unknown(cluster):
    leader = cluster.leader
    cluster.isolate(leader.id)
    clients = [leader.connect() for _ in range(3)]
    clients[0].send("SET", "k", "v")
    clients[1].send("GET", "k")
    clients[2].send("ONCE", 4, 1, 0, "SET", "k", "v")
    cluster.run(TIMEOUT)
    # The writes are in its log: if the others come back they may be executed after all.
    assert [client.take() for client in clients] == [UNKNOWN, UNAVAILABLE, UNKNOWN]


def test_old_leader_serves_no_stale_read(cluster):
    old = cluster.leader
    at_old = old.connect()
    at_old.send("SET", "k", "old")
    cluster.settle()
    cluster.isolate(old.id)
    readers = [old.connect() for _ in range(5)]
    for reader in readers:
        reader.send("GET", "k")
        cluster.run(SECOND // 10)
    cluster.run(SECOND)
    new = cluster.leader
    assert new is not old
    at_new = new.connect()
    at_new.send("SET", "k", "new")
    cluster.settle()
    assert at_new.take() == b"+OK\r\n"
    late = old.connect()
    late.send("GET", "k")
    cluster.settle()
    assert at_old.take() == b"+OK\r\n"
    assert [reader.take() for reader in [*readers, late]] == [b""] * 6
    cluster.run(TIMEOUT)
    assert [reader.take() for reader in [*readers, late]] == [UNAVAILABLE] * 6


def test_read_moves_to_new_leader(cluster):
    old = cluster.leader
    cluster.isolate(old.id)
    reader = old.connect()
    reader.send("GET", "k")
    cluster.run(2 * SECOND)
    at_new = cluster.leader.connect()
    at_new.send("SET", "k", "new")
    cluster.settle()
    assert (at_new.take(), reader.take()) == (b"+OK\r\n", b"")
    cluster.heal()
    cluster.run(SECOND // 2)
    assert reader.take() == b"$3\r\nnew\r\n"


def test_write_moves_to_new_leader(
    cluster,
):
    old = cluster.leader
    cluster.isolate(old.id)
    client = old.connect()
    client.send("APPEND", "k", "old")
    cluster.run(SECOND * 3 // 2)
    at_new = cluster.leader.connect()
    at_new.send("APPEND", "k", "new")
    cluster.settle()
    cluster.heal()
    cluster.run(SECOND)
    assert (at_new.take(), client.take()) == (b":3\r\n", b":6\r\n")
    assert value_of(cluster, "k") == b"newold"


def test_stalled_disks_are_no_majority(cluster):
    for server in cluster.up:
        server.writes_are_stalled = True
    client = cluster.leader.connect()
    client.send("SET", "k", "v")
    cluster.run(TIMEOUT)
    assert client.take() == UNKNOWN
    cluster.heal()
    cluster.run(2 * SECOND)
    client.send("GET", "k")
    cluster.settle()
    assert client.take() in {b"$1\r\nv\r\n", b"$-1\r\n"}


# ---------------------------------------------------------------------- given up, and the fence


def test_write_in_log_times_out_unknown(cluster):
    client = cluster.followers[0].connect()
    cluster.loses = is_forward
    client.send("SET", "k", "v")
    cluster.run(TIMEOUT)
    assert client.take() == UNKNOWN
    assert not client.is_closed


def test_abandoned_write_never_follows_later_one(cluster):
    # 1. The first write times out while it is still on its way to the leader.
    follower = cluster.followers[0]
    client = follower.connect()
    cluster.holds = is_forward
    client.send("SET", "k", "first")
    cluster.run(TIMEOUT)
    assert client.take() == UNKNOWN
    held, cluster.held = cluster.held, []
    cluster.holds = lambda _: False
    # 2. The next write fences it: its `acked` excludes the first from execution.
    client.send("SET", "k", "second")
    cluster.settle()
    assert client.take() == b"+OK\r\n"
    # 3. Now all copies of the first write arrive.
    assert held
    cluster.network.packets += held
    cluster.run(SECOND)
    assert value_of(cluster, "k") == b"second"


def test_abandoned_write_may_precede_later_one(
    cluster,
):
    client = cluster.followers[0].connect()
    cluster.holds = is_forward
    client.send("APPEND", "k", "first")
    cluster.run(TIMEOUT)
    assert client.take() == UNKNOWN
    cluster.release()
    client.send("APPEND", "k", " second")
    cluster.settle()
    assert client.take() == b":12\r\n"
    assert value_of(cluster, "k") == b"first second"


def test_lost_answer_is_repeated(cluster):
    client = cluster.followers[0].connect()
    cluster.loses = lambda packet: isinstance(packet.message, ForwardAnswer)
    client.send("APPEND", "k", "x")
    client.send("APPEND", "k", "y")
    cluster.run(SECOND * 3 // 2)
    assert client.take() == b""
    cluster.loses = lambda _: False
    cluster.run(SECOND)
    assert client.take_replies() == [1, 2]
    assert value_of(cluster, "k") == b"xy"


def test_lost_answer_times_out_unknown(cluster):
    client = cluster.followers[0].connect()
    cluster.loses = lambda packet: isinstance(packet.message, ForwardAnswer)
    client.send("APPEND", "k", "x")
    cluster.run(TIMEOUT)
    assert client.take() == UNKNOWN
    cluster.loses = lambda _: False
    client.send("APPEND", "k", "y")
    cluster.settle()
    assert client.take_replies() == [2]


def test_call_is_repeated_until_known(cluster):
    client = cluster.followers[0].connect()
    client.send("QUORATE.SESSION")
    cluster.settle()
    (session,) = client.take_replies()
    cluster.loses = lambda packet: isinstance(packet.message, ForwardAnswer)
    client.send("ONCE", session, 1, 0, "APPEND", "k", "x")
    cluster.run(SECOND * 3 // 2)
    assert client.take() == b""
    cluster.loses = lambda _: False
    cluster.run(SECOND)
    assert client.take_replies() == [1]
    assert value_of(cluster, "k") == b"x"


REPEATED = [
    b"",
    b"garbage",
    encode_results(()),
    encode_results((OpenedSession(1),)),
    encode_results((SubmissionOutcomes(()),)),
    encode_results((SubmissionOutcomes((b"\xc0", b"\xc0")),)),
]
BELIEVED = [
    encode_results((SubmissionOutcomes((b"\xc1",)),)),
    encode_results((SubmissionOutcomes((b"garbage",)),)),
]


@pytest.mark.parametrize("data", [*REPEATED, *BELIEVED])
@pytest.mark.parametrize("words", [("APPEND", "k", "x"), ("ONCE", "{}", 1, 0, "APPEND", "k", "x")])
def test_nonsense_answer_is_ignored(cluster, words, data):
    # A broken server may answer like this. It must not break other servers.
    client = cluster.followers[0].connect()
    client.send("QUORATE.SESSION")
    cluster.settle()
    (session,) = client.take_replies()
    cluster.holds = lambda packet: isinstance(packet.message, ForwardAnswer)
    client.send(*[str(word).format(session) for word in words])
    cluster.settle()
    (packet,) = cluster.take_held()
    assert isinstance(packet.message, ForwardAnswer)
    answer = ForwardAnswer(packet.message.id, packet.message.term, data)
    cluster.hand_over(msgspec.structs.replace(packet, message=answer))
    cluster.holds = lambda _: False
    cluster.run(SECOND)
    assert client.take() == (b":1\r\n" if data in REPEATED else UNKNOWN)
    assert value_of(cluster, "k") == b"x"


# ---------------------------------------------------------------------- timeouts count from the
# arrival


def test_backlog_shares_the_timeout(cluster):
    survivor = cluster.followers[0]
    stop_all_but(cluster, survivor.id)
    cluster.run(2 * SECOND)
    client = survivor.connect()
    for _ in range(3):
        client.send("SET", "k", "v")
        client.send("GET", "k")
        client.send("ONCE", 4, 1, 0, "SET", "k", "v")
    client.send("PING")
    cluster.run(TIMEOUT)
    assert client.take() == (NOT_EXECUTED + UNAVAILABLE + NOT_EXECUTED) * 3 + b"+PONG\r\n"


@pytest.mark.parametrize("last", [("SET", "k", "v"), ("GET", "k"), ("ONCE", 4, 1, 0, "DEL", "k")])
def test_other_connections_do_not_delay(cluster, last):
    # A command that waited for an earlier one of its connection begins after later commands of
    # other connections. Its timeout still ends before theirs.
    survivor = cluster.followers[0]
    stop_all_but(cluster, survivor.id)
    cluster.run(UNTIL_SHED)
    first, others = survivor.connect(), survivor.connect()
    first.send("GET", "k")
    first.send("SET", "k", "v")
    first.send(*last)
    cluster.run(TIMEOUT - 1000)
    others.send("SET", "k", "v")
    others.send("SET", "k", "v")
    cluster.settle()
    others.send("GET", "k")
    others.send("ONCE", 4, 1, 0, "DEL", "k")
    cluster.run(1000)
    assert first.take().count(b"\r\n") == 3
    assert others.take() == b""
    cluster.run(TIMEOUT - 1000)
    assert others.take() == NOT_EXECUTED * 2 + UNAVAILABLE + NOT_EXECUTED


def test_late_write_times_out_in_time(
    cluster,
):
    follower = cluster.followers[0]
    cluster.holds = lambda packet: packet.to == follower.id  # neither reads nor writes end
    cluster.run(UNTIL_SHED)
    late, others = follower.connect(), follower.connect()
    late.send("GET", "k")
    late.send("APPEND", "k", "late")
    cluster.run(1000)
    cluster.isolate(follower.id)
    cluster.run(TIMEOUT - 2000)
    others.send("APPEND", "k", "other")
    cluster.run(1000)
    assert late.take() == UNAVAILABLE + NOT_EXECUTED
    assert others.take() == b""
    cluster.heal()
    cluster.run(2 * SECOND)
    assert others.take() == b":5\r\n"
    assert value_of(cluster, "k") == b"other"


def test_paused_node_abandons_requests(cluster):
    server = cluster.followers[0]
    client = server.connect()
    client.send("GET", "k")
    client.send("SET", "k", "v")
    client.send("ONCE", 4, 1, 0, "SET", "k", "v")
    server.read_clients()
    cluster.now += TIMEOUT  # nothing happens anywhere in this time
    cluster.settle()
    assert client.take() == UNAVAILABLE + NOT_EXECUTED * 2
    cluster.run(2 * SECOND)
    assert value_of(cluster, "k") is None


# ---------------------------------------------------------------------- the node's own session


def test_restart_ends_earlier_session(cluster):
    # 1. A write is on its way to the leader when the node crashes.
    server = cluster.followers[0]
    client = server.connect()
    cluster.holds = is_forward
    client.send("APPEND", "k", "first")
    cluster.settle()
    (packet,) = cluster.held
    cluster.held = []
    cluster.holds = lambda _: False
    cluster.crash(server)
    # 2. After its restart, the node opens another session.
    cluster.restart(server)
    cluster.run(SECOND)
    client = server.connect()
    client.send("APPEND", "k", "second")
    cluster.settle()
    assert client.take() == b":6\r\n"
    # 3. Only then does the write from before the crash arrive.
    cluster.network.packets.append(packet)
    cluster.run(SECOND)
    assert value_of(cluster, "k") == b"second"


def test_expired_session_reports_unknown():
    cluster = Cluster(
        session_limits=SessionLimits(ttl_ms=2000),
        limits=NodeLimits(session_keepalive_us=SECOND, command_timeout_us=10 * SECOND),
    )
    cluster.run_until_led()
    follower = cluster.followers[0]
    cluster.isolate(follower.id)
    cluster.run(SECOND)
    client, other = follower.connect(), cluster.leader.connect()
    cluster.run(SECOND)
    client.send("APPEND", "k", "never")
    cluster.run(SECOND)
    other.send("PING")
    cluster.run(SECOND)
    other.send("APPEND", "k", "other")
    cluster.settle()
    cluster.heal()
    cluster.run(SECOND)
    assert client.take() == UNKNOWN
    # The node continues in a new session, and does not repeat the abandoned write there.
    client.send("APPEND", "k", "again")
    cluster.settle()
    assert client.take() == b":10\r\n"
    assert value_of(cluster, "k") == b"otheragain"


@pytest.mark.parametrize("size", [1, 3])
def test_idle_node_keeps_its_session(size):
    cluster = Cluster(
        size,
        session_limits=SessionLimits(ttl_ms=3000),
        limits=NodeLimits(session_keepalive_us=SECOND),
    )
    cluster.run_until_led()
    client = cluster.up[-1].connect()
    cluster.run(20 * SECOND)
    client.send("APPEND", "k", "x")
    cluster.settle()
    assert client.take() == b":1\r\n"


def test_busy_node_needs_no_keep_alive():
    cluster = Cluster(1, limits=NodeLimits(session_keepalive_us=SECOND))
    cluster.run_until_led()
    client = cluster.leader.connect()
    cluster.settle()
    before = cluster.leader.node.raft.last_index
    for _ in range(10):
        client.send("APPEND", "k", "x")
        cluster.run(SECOND // 2)
    assert cluster.leader.node.raft.last_index == before + 10
