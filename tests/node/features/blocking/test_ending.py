"""However a wait ends, no element is lost with it."""

import pytest
from tests.node.features.blocking.queue_cluster import MS
from tests.node.memory_cluster import SECOND

from quorate.kv.definitions.demand import Side
from quorate.kv.formats.entries import MAX_PUT_BACK_ELEMENTS, PutBack, encode_request
from quorate.node.connections.input import MAX_INPUT_BYTES
from quorate.raft.messages import Forward


def kill(cluster, client):
    assert cluster.call(f"CLIENT KILL ID {client.id}", client.server) == 1


each_departure = pytest.mark.parametrize(
    "leave",
    [lambda _, client: client.close(), lambda _, client: client.finish(), kill],
    ids=["reset", "end of input", "kill"],
)


@pytest.mark.long
@each_departure
def test_idle_waiter_that_has_gone_takes_nothing(cluster, leave):
    waiter = cluster.send(cluster.follower, "BLPOP k 0", "SET behind 1")
    leave(cluster, waiter)
    cluster.settle()
    cluster.call("RPUSH k x")
    assert (waiter.is_closed, waiter.take()) == (True, b"")
    assert (cluster.call("KEYS *"), cluster.attempts()) == ([b"k"], 0)
    assert not cluster.follower.node.parts.interest.is_active


@each_departure
@pytest.mark.long
def test_elements_of_closed_connections_return_in_their_order(cluster, leave):
    waits = ["BLPOP k 0", "BLMPOP 0 1 k LEFT COUNT 2", "BRPOP k 0", "BLPOP k 0"]
    waiters = cluster.with_attempts_in_flight(waits, "RPUSH k a b c d e f")
    assert cluster.call("LRANGE k 0 -1") == [b"e"]
    for waiter in waiters:
        leave(cluster, waiter)
    cluster.release()
    assert cluster.call("LRANGE k 0 -1") == [b"a", b"b", b"c", b"d", b"e", b"f"]
    assert cluster.info(cluster.follower, "put_back_elements") == 5


def test_element_is_held_until_the_later_attempt_has_its_outcome(cluster):
    waiters = cluster.with_attempts_in_flight(["BLPOP k 0"] * 2, "RPUSH k a")
    cluster.call("RPUSH k b")
    for waiter in waiters:
        waiter.close()
    first, second = cluster.take_held()
    cluster.hand_over(first)
    cluster.release()
    assert cluster.call("LLEN k") == 0
    cluster.hand_over(second)
    cluster.settle()
    assert cluster.call("LRANGE k 0 -1") == [b"a", b"b"]


def test_members_return_with_their_scores_and_serve_the_next_waiter(cluster):
    waits = ["BZPOPMAX k 0", "BZMPOP 0 1 k MIN COUNT 2", "BZPOPMIN k 0"]
    *gone, last = cluster.with_attempts_in_flight(waits, "ZADD k 1 a 2.5 b inf c")
    for waiter in gone:
        waiter.close()
    cluster.release()
    cluster.run(5 * MS)
    assert last.take_replies() == [[b"k", b"a", b"1"]]
    assert cluster.call("ZRANGE k 0 -1 WITHSCORES") == [b"b", b"2.5", b"c", b"inf"]


def test_large_pop_returns_in_parts(cluster):
    numbers = [b"%d" % number for number in range(MAX_PUT_BACK_ELEMENTS + 1)]
    push = f"RPUSH k {b' '.join(numbers).decode()}"
    (waiter,) = cluster.with_attempts_in_flight(["BLMPOP 0 1 k LEFT COUNT 9999"], push)
    waiter.close()
    cluster.release()
    assert cluster.call("LRANGE k 0 -1") == numbers


def test_element_that_cannot_return_is_reported(cluster):
    (waiter,) = cluster.with_attempts_in_flight(["BLPOP k 0"], "RPUSH k a")
    waiter.close()
    cluster.call("SET k string")
    cluster.release()
    assert cluster.info(cluster.follower, "put_back_failures") == 1
    assert "what BLPOP took from 'k'" in cluster.follower.audit[-1]


def test_loss_is_reported_long_after_the_last_waiter_has_gone(cluster):
    (waiter,) = cluster.with_attempts_in_flight(["BLPOP k 0"], "RPUSH k a")
    waiter.close()
    cluster.call("SET k string")
    cluster.run(1500 * MS)  # without the attempt, `BlockedClients` would sleep by now
    cluster.release()
    assert "what BLPOP took from 'k'" in cluster.follower.audit[-1]


@pytest.mark.long
def test_move_in_flight_is_answered_after_the_end_of_the_input(cluster):
    (waiter,) = cluster.with_attempts_in_flight(["BRPOPLPUSH k to 0"], "RPUSH k a")
    waiter.finish()
    cluster.settle()
    cluster.release()
    assert (waiter.take_replies(), waiter.is_closed) == ([b"a"], True)


def test_element_wins_over_the_timeout(cluster):
    (waiter,) = cluster.with_attempts_in_flight(["BLPOP k 0.1"], "RPUSH k a")
    cluster.run(200 * MS)
    assert not waiter.take()
    cluster.release()
    assert waiter.take_replies() == [[b"k", b"a"]]


def test_overdue_attempt_is_unknown_and_its_element_returns(cluster):
    (waiter,) = cluster.with_attempts_in_flight(["BLPOP k 0.1"], "RPUSH k a")
    cluster.run(3 * SECOND)
    assert waiter.take().startswith(b"-UNKNOWN")
    cluster.release()
    cluster.run(SECOND)
    assert cluster.call("LRANGE k 0 -1") == [b"a"]


def test_node_reads_behind_a_waiter_up_to_a_limit(cluster):
    waiter = cluster.send(cluster.follower, "BLPOP k 0", "PING")
    gateway = cluster.follower.node.gateway
    assert not gateway.clients.is_congested(waiter.id)
    waiter.send("ECHO", b"x" * MAX_INPUT_BYTES)
    cluster.settle()
    assert gateway.clients.is_congested(waiter.id)
    cluster.call("RPUSH k a")
    assert len(waiter.take_replies()) == 3


@pytest.mark.parametrize(
    ("reason", "reply"),
    [("", b"*-1\r\n"), ("error", b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")],
)
def test_client_unblock(cluster, reason, reply):
    waiter = cluster.send(cluster.follower, "BLPOP k 0", "PING")
    assert cluster.call(f"CLIENT UNBLOCK {waiter.id} {reason}", cluster.follower) == 1
    assert waiter.take() == reply + b"+PONG\r\n"
    assert cluster.call(f"CLIENT UNBLOCK {waiter.id} {reason}", cluster.follower) == 0
    assert "TIMEOUT or ERROR" in str(cluster.call("CLIENT UNBLOCK 1 now"))


@pytest.mark.parametrize("ending", ["CLIENT UNBLOCK", "CLIENT KILL ID"])
def test_push_right_behind_the_end_of_a_wait_stays(cluster, ending):
    waiter = cluster.send(cluster.leader, "BLMOVE k to LEFT LEFT 0")
    cluster.send(cluster.leader, "BLPOP other 0.001", f"{ending} {waiter.id}", "RPUSH k a")
    cluster.run(MS)  # so both run in the middle of a turn
    assert (cluster.call("LLEN k"), cluster.attempts()) == (1, 0)


def test_shutdown_closes_idle_waiters_and_finishes_attempts_and_returns(cluster):
    served, gone, idle = cluster.with_attempts_in_flight(["BLPOP k 0"] * 3, "RPUSH k a b")
    gone.close()
    node = cluster.follower.node
    node.leave()
    served.finish()  # as the driver does with every connection
    cluster.settle()
    assert (idle.is_closed, idle.take(), node.gateway.is_idle) == (True, b"", False)
    cluster.release()
    assert (served.is_closed, served.take_replies()) == (True, [[b"k", b"a"]])
    assert node.gateway.is_idle
    assert cluster.call("LRANGE k 0 -1") == [b"b"]


@pytest.mark.parametrize(
    "fault",
    [
        lambda cluster: cluster.isolate(cluster.follower.id),
        lambda cluster: cluster.follower.node.quarantine("it differs", cluster.now),
        lambda cluster: cluster.follower.node.removed(),
    ],
    ids=["cut off", "quarantined", "removed"],
)
@pytest.mark.long
def test_node_that_cannot_serve_closes_its_waiters(cluster, fault):
    waiter = cluster.send(cluster.follower, "BLPOP k 0", "PING")
    fault(cluster)
    cluster.run(5 * SECOND)
    assert (waiter.is_closed, waiter.take()) == (True, b"")


@pytest.mark.parametrize(
    ("wait", "push"),
    [
        ("BLMOVE k to LEFT LEFT 0", "RPUSH k job"),
        ("XREADGROUP GROUP g c BLOCK 0 NOACK STREAMS s >", "XADD s * f job"),
    ],
)
@pytest.mark.long
def test_attempt_takes_nothing_long_after_its_client_was_sent_away(cluster, wait, push):
    cluster.call("XGROUP CREATE s g $ MKSTREAM")
    waiter = cluster.send(cluster.follower, wait)
    cluster.loses = lambda packet: isinstance(packet.message, Forward)
    cluster.call(push)
    cluster.isolate(cluster.follower.id)
    cluster.run(5 * SECOND)
    assert waiter.take().startswith(b"-UNKNOWN")
    cluster.heal()
    cluster.run(SECOND)
    assert cluster.follower.node.gateway.is_idle
    successor = cluster.send(cluster.leader, wait)
    cluster.run(SECOND)
    assert successor.take().endswith(b"job\r\n")


def test_waiter_outlasts_an_attempt_that_comes_too_late(cluster):
    waiter = cluster.send(cluster.follower, "BLPOP k 0")
    cluster.holds = lambda packet: isinstance(packet.message, Forward)
    cluster.call("RPUSH k a")
    date_ms = cluster.leader.clock.unix_ms + 60_000
    cluster.leader.node.replica.correct_date(date_ms, cluster.now, shifts_deadlines=False)
    cluster.leader.wake()
    cluster.release()
    cluster.run(5 * MS)
    assert (waiter.take_replies(), cluster.attempts()) == ([[b"k", b"a"]], 2)


@pytest.mark.long
def test_quarantined_leader_puts_back_nothing_from_its_own_state(cluster):
    leader = cluster.leader
    cluster.send(leader, "BLPOP k 0")
    cluster.call("RPUSH k opens-the-session")
    cluster.call("RPUSH k a")
    leader.node.state.machine.apply(encode_request(PutBack(0, b"k", Side.LEFT, [b"wrong"], [])))
    cluster.holds = lambda packet: packet.to == leader.id
    waiter = cluster.send(leader, "BLPOP k 0")
    leader.node.quarantine("it differs", cluster.now)
    cluster.release()
    cluster.run(SECOND)
    assert (waiter.is_closed, waiter.take()) == (True, b"")
    assert cluster.call("LRANGE k 0 -1", cluster.follower) == [b"a"]
