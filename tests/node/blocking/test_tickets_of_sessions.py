"""`QUORATE.AWAIT` gives a client its ticket, and the client makes the attempt in its session."""

from tests.node.blocking.queue_cluster import MS

from quorate.node.blocking.claims import HOLD_US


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
