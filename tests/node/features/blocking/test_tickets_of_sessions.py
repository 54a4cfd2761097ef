"""`QUORATE.AWAIT` gives a client its ticket, and the client makes the attempt in its session."""

import pytest
from tests.node.features.blocking.queue_cluster import MS

from quorate.node.features.blocking.claims import HOLD_US
from quorate.node.features.blocking.clients import LONE_PUSH_US

WAIT = "QUORATE.AWAIT 0 300 BLPOP k 0"


def test_attempt_in_a_ticket_takes_effect_once_on_any_node(cluster):
    session = cluster.call("QUORATE.SESSION")
    first, second = (cluster.send(cluster.follower, "QUORATE.AWAIT 0 0 BLPOP k 1") for _ in "ab")
    cluster.call("RPUSH k a")
    (ticket,) = first.take_replies()
    attempt = f"ONCE {session} 1 0 QUORATE.ATTEMPT {ticket} BLPOP k 1"
    assert [cluster.call(attempt, server) for server in cluster.up] == [[b"k", b"a"]] * 3
    cluster.run(2 * HOLD_US)
    assert not second.take()


def test_unused_ticket_passes_to_the_next_waiter(cluster):
    cluster.send(cluster.follower, "QUORATE.AWAIT 0 0 BLPOP k 0")
    plain = cluster.send(cluster.follower, "BLPOP k 0")
    cluster.call("RPUSH k a")
    assert not plain.take()
    cluster.run(HOLD_US)
    assert plain.take_replies() == [[b"k", b"a"]]


def test_many_unused_tickets_pass_on_gradually(cluster):
    """A proxy needs time for many attempts. Meanwhile, 500 jobs woke all of its 2,000 workers."""
    waiters = [cluster.send(cluster.follower, "QUORATE.AWAIT 0 0 BLPOP k 0") for _ in range(150)]
    cluster.call("RPUSH k" + " a" * 50)
    cluster.run(2 * HOLD_US)
    woken = sum(bool(each.take()) for each in waiters)
    assert 50 < woken < 80
    cluster.run(10 * HOLD_US)
    assert woken + sum(bool(each.take()) for each in waiters) == 150


def test_earlier_slices_keep_the_place(cluster):
    plain = cluster.send(cluster.follower, "BLPOP k 0")
    sliced = cluster.send(cluster.follower, "QUORATE.AWAIT 5000 0 BLPOP k 0")
    cluster.call("RPUSH k a")
    assert (len(sliced.take_replies()), plain.take()) == (1, b"")


def test_slice_ends_with_nil_and_an_unblocked_one_with_0(cluster):
    client = cluster.send(cluster.follower, *["QUORATE.AWAIT 0 50 BLPOP k 0.001"] * 2)
    cluster.run(50 * MS)
    cluster.call(f"CLIENT UNBLOCK {client.id}", cluster.follower)
    assert client.take_replies() == [None, 0]


def test_blocking_command_in_a_session_never_waits(cluster):
    assert cluster.call(f"ONCE {cluster.call('QUORATE.SESSION')} 1 0 BLPOP k 0") is None


def test_both_commands_need_the_permissions_and_the_syntax_of_their_call(cluster):
    cluster.call("ACL SETUSER worker on nopass +blpop ~k")
    for prefix in ("QUORATE.AWAIT 0 1", "QUORATE.ATTEMPT 1"):
        calls = ["BLPOP k 0", "BLPOP secret 0", "BLPOP k -1", "LPOP k"]
        client = cluster.send(cluster.follower, "AUTH worker x", *(f"{prefix} {c}" for c in calls))
        cluster.run(5 * MS)
        assert [str(reply) for reply in client.take_replies()[1:]] == [
            "None",
            "NOPERM No permissions to access a key",
            "ERR timeout is negative",
            "ERR 'LPOP' is not a blocking command",
        ]


def test_long_wait_at_the_leader_needs_a_majority_only_for_nil(cluster):
    cluster.holds = lambda _: True
    client = cluster.send(cluster.leader, WAIT)
    assert not cluster.held
    assert cluster.info(cluster.leader, "blocked_clients") == 1
    cluster.run(310 * MS)
    assert not client.take()
    cluster.release()
    cluster.run(MS)
    assert client.take_replies() == [None]


@pytest.mark.parametrize(("role", "timeout_ms"), [("follower", 300), ("leader", 50), ("leader", 0)])
def test_other_waits_start_with_a_read_index(cluster, role, timeout_ms):
    cluster.holds = lambda _: True
    cluster.send(getattr(cluster, role), f"QUORATE.AWAIT 0 {timeout_ms} BLPOP k 0")
    assert cluster.held


def test_long_wait_for_another_type_gets_its_ticket_at_once(cluster):
    cluster.call("SET k string")
    assert cluster.call(WAIT) > 0


def push_without_commit(cluster, push, *earlier):
    """Returns two waiters of the leader, after a session's push that is not yet committed."""
    session = cluster.call("QUORATE.OPEN 7")
    waiters = [cluster.send(cluster.leader, WAIT) for _ in range(2)]
    cluster.holds = lambda _: True
    for command in earlier:
        cluster.leader.connect().send(*command.split())
    cluster.send(cluster.leader, f"QUORATE.BATCH {session} 7 1 {len(push.split())} {push}")
    return waiters


@pytest.mark.long
@pytest.mark.parametrize("push", ["lpush k a", "QUORATE.EXEC 0 3 SADD queues q 3 RPUSH k a"])
def test_lone_push_gives_one_ticket_before_it_is_committed(cluster, push):
    first, second = push_without_commit(cluster, push)
    (ticket,) = first.take_replies()
    cluster.release()
    assert cluster.call(f"QUORATE.ATTEMPT {ticket} BLPOP k 0") == [b"k", b"a"]
    cluster.run(2 * HOLD_US)
    assert not second.take()


def test_attempt_with_an_early_ticket_follows_the_push(cluster):
    first, _ = push_without_commit(cluster, "LPUSH k a")
    first.send("QUORATE.ATTEMPT", *first.take_replies(), "BLPOP", "k", 0)
    cluster.settle()
    cluster.release()
    assert first.take_replies() == [[b"k", b"a"]]


def test_unused_early_ticket_passes_to_the_next_waiter(cluster):
    _, second = push_without_commit(cluster, "LPUSH k a")
    cluster.release()
    cluster.run(HOLD_US)
    assert second.take_replies()[0] > 0


@pytest.mark.long
@pytest.mark.parametrize(
    "commands",
    [["XADD k * f a"], ["QUORATE.EXEC 0 3 LPUSH k a 3 SET k a"], ["LPUSH k a", "SET k a"]],
)
def test_key_that_may_get_another_type_gives_no_early_ticket(cluster, commands):
    assert not push_without_commit(cluster, *commands)[0].take()


@pytest.mark.parametrize("pause_us", [0, LONE_PUSH_US])
def test_early_ticket_needs_a_pause_between_pushes(cluster, pause_us):
    cluster.send(cluster.leader, f"ONCE {cluster.call('QUORATE.SESSION')} 1 0 LPUSH other a")
    cluster.run(pause_us)
    assert bool(push_without_commit(cluster, "LPUSH k a")[0].take()) == bool(pause_us)
