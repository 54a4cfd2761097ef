"""A transaction without a write is a read."""

import pytest
from tests.node.features.tracking.caller import Caller

from quorate.node.in_flight.reads import QUICK_REPLY_BYTES
from quorate.protocol.levels import Since
from quorate.wire.announcement import Levels


@pytest.fixture
def client(cluster):
    client = Caller(cluster, cluster.followers[0])
    client.send("SET k v", "SADD s a b c")
    return client


def execute(client, *calls):
    return client.send("MULTI", *calls, "EXEC")[-1]


@pytest.mark.parametrize("repetitions", [1, 200])
def test_it_adds_no_entry(cluster, client, repetitions):
    index = cluster.leader.node.raft.last_index
    value, error, *rest = execute(client, "GET k", "LLEN k", *["PTTL k", "PING"] * repetitions)
    assert (value, error[:9], rest) == (b"v", "WRONGTYPE", [-1, b"PONG"] * repetitions)
    assert cluster.leader.node.raft.last_index == index


def test_it_keeps_its_place_between_the_writes_of_a_pipeline(client):
    replies = client.send(*["INCR n", "MULTI", "GET n", "EXEC"] * 3)
    assert replies[3::4] == [[b"1"], [b"2"], [b"3"]]


@pytest.mark.parametrize(
    "levels", [Levels(1, Since.READ_TRANSACTIONS), Levels(1, Since.EXACT_RETRY)]
)
def test_watched_key_that_has_changed_prevents_it(client):
    client.send("WATCH k")
    assert execute(client, "GET k") == [b"v"]
    client.send("WATCH k", "SET k w")
    assert execute(client, "GET k") is None


def test_each_command_draws_its_own_members(client):
    assert len(set(execute(client, *["SRANDMEMBER s"] * 30))) == 3


def test_reply_may_be_too_large_for_one_turn(client):
    half = QUICK_REPLY_BYTES // 2
    client.send(("SETRANGE", "k", half, "x"))
    assert [len(value) for value in execute(client, "GET k", "GET k")] == [half + 1] * 2


@pytest.mark.long
def test_ceiling_on_work_ends_it_as_a_whole(client):
    client.send(("SETRANGE", "k", 2_000_000, "x"), "CONFIG SET max-work-ms 10")
    assert execute(client, *["BITCOUNT k"] * 20).startswith("EXECABORT")


def test_permission_that_is_lost_before_exec_refuses_it(cluster, client):
    admin = Caller(cluster, cluster.leader)
    admin.send("ACL SETUSER ann on >secret ~* +@all")
    client.send("AUTH ann secret", "MULTI", "GET k")
    admin.send("ACL SETUSER ann resetkeys")
    (error,) = client.send("EXEC")
    assert error.startswith("NOPERM")
