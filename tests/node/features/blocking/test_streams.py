"""`XREAD` and `XREADGROUP` with `BLOCK`."""

import pytest
from tests.node.features.blocking.queue_cluster import MS

from quorate.kv.commands.streams.waiting import UNSEEN_MS
from quorate.node.features.blocking.claims import HOLD_US
from quorate.node.features.blocking.clients import MAX_SERVED, READERS_PER_SERVED


def entries(*numbers):
    return [[b"s", [[b"%d-0" % number, [b"f", b"v"]] for number in numbers]]]


def add(cluster, *numbers):
    adds = [f"XADD s {number} f v" for number in numbers]
    cluster.send(cluster.leader, "MULTI", *adds, "EXEC")
    cluster.run(5 * MS)


@pytest.fixture
def group(cluster):
    cluster.call("XGROUP CREATE s g $ MKSTREAM")


def test_all_readers_get_what_follows_their_arrival_without_a_write(cluster):
    add(cluster, 1)
    readers = [cluster.send(server, "XREAD BLOCK 0 STREAMS a s $ $") for server in cluster.up * 2]
    assert not any(reader.take() for reader in readers)
    add(cluster, 2, 3)
    assert [reader.take_replies() for reader in readers] == [[entries(2, 3)]] * 6
    assert cluster.call("XREAD COUNT 1 BLOCK 0 STREAMS s 1", cluster.follower) == entries(2)
    assert cluster.attempts() == 0


@pytest.mark.long
def test_many_readers_are_served_over_several_turns(cluster):
    readers = [cluster.leader.connect() for _ in range(READERS_PER_SERVED * MAX_SERVED + 1)]
    for reader in readers:
        reader.send_raw(b"XREAD BLOCK 0 STREAMS s 0\r\n")
    cluster.run(5 * MS)
    add(cluster, 1)
    (reply,) = {reader.take() for reader in readers}
    assert 0 < cluster.leader.largest_turn < len(reply) * len(readers)


def test_last_id_is_that_at_the_read_index(cluster):
    cluster.loses = lambda packet: packet.to == cluster.follower.id
    add(cluster, 1)
    reader = cluster.send(cluster.follower, "XREAD BLOCK 2000 STREAMS s $")
    cluster.heal()
    cluster.run(1000 * MS)
    add(cluster, 2)
    assert reader.take_replies() == [entries(2)]


def test_reader_of_the_last_entry_waits_only_while_there_is_none(cluster):
    add(cluster, 1)
    cluster.call("XDEL s 1")
    reader = cluster.send(cluster.follower, "XREAD BLOCK 0 STREAMS a s $ +")
    assert not reader.take()
    add(cluster, 2, 3)
    assert reader.take_replies() == [entries(3)]
    cluster.call("XDEL s 3")
    assert cluster.call("XREAD BLOCK 0 STREAMS s +", cluster.follower) == entries(2)


def test_reader_outlasts_its_key(cluster):
    add(cluster, 5)
    reader = cluster.send(cluster.follower, "XREAD BLOCK 0 STREAMS s $")
    for command in ("DEL s", "SET s string", "FLUSHALL", "XADD s 4 f v"):
        cluster.call(command)
    assert not reader.take()
    add(cluster, 6)
    assert reader.take_replies() == [entries(6)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("XREAD BLOCK 0 STREAMS string $", "WRONGTYPE"),
        ("XREAD BLOCK 0 STREAMS s >", "only when calling XREADGROUP"),
        ("XREAD BLOCK 0 STREAMS s x", "Invalid stream ID"),
        ("XREAD BLOCK -1 STREAMS s $", "timeout is negative"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "NOGROUP"),
    ],
)
def test_wrong_call_does_not_wait(cluster, command, error):
    cluster.call("SET string x")
    assert error in str(cluster.call(command, cluster.follower))


@pytest.mark.usefixtures("group")
def test_consumers_share_the_entries_by_their_counts(cluster):
    calls = ["a COUNT 2", "b COUNT 2 NOACK", "c"]
    consumers = [
        cluster.send(cluster.follower, f"XREADGROUP GROUP g {call} BLOCK 0 STREAMS s >")
        for call in calls
    ]
    cluster.run(5 * MS)
    attempts = cluster.attempts()
    add(cluster, 1, 2, 3)
    assert [each.take_replies() for each in consumers] == [[entries(1, 2)], [entries(3)], []]
    assert (cluster.attempts() - attempts, cluster.call("XPENDING s g")[0]) == (2, 2)
    assert cluster.call("XREADGROUP GROUP g b BLOCK 0 STREAMS s 0") == entries()


@pytest.mark.long
@pytest.mark.usefixtures("group")
def test_idle_consumer_writes_only_if_it_is_new_or_long_unseen(cluster):
    def wait_twice():
        for _ in range(2):
            assert cluster.call("XREADGROUP GROUP g c BLOCK 1 STREAMS s >") is None
        return cluster.attempts()

    assert wait_twice() == 1
    cluster.run(UNSEEN_MS * MS)
    assert wait_twice() == 2


@pytest.mark.long
@pytest.mark.usefixtures("group")
@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("DEL s", b"-NOGROUP"),
        ("XGROUP DESTROY s g", b"-NOGROUP"),
        ("PEXPIRE s 1", b"-NOGROUP"),
        ("FLUSHALL", b"-NOGROUP"),
        ("SWAPDB 0 1", b"-NOGROUP"),
        ("SET s string", b"-WRONGTYPE"),
    ],
)
def test_consumers_learn_that_their_group_is_gone(cluster, command, error):
    wait = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"
    consumers = [cluster.send(cluster.follower, wait) for _ in range(2)]
    cluster.call(command)
    cluster.run(5 * HOLD_US)
    assert [consumer.take().split()[0] for consumer in consumers] == [error] * 2


def test_await_answers_the_ids_that_the_call_stands_for(cluster):
    add(cluster, 7)
    fixed = cluster.call("QUORATE.AWAIT 0 0 XREAD BLOCK 0 STREAMS s a s $ $ 3", cluster.follower)
    assert b" ".join(fixed) == b"XREAD BLOCK 0 STREAMS s a s 7-0 0-0 3"
    assert "takes a write" in str(cluster.call("QUORATE.ATTEMPT 1 XREAD STREAMS s 0"))
