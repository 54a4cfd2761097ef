"""Readers of one stream share a read index and a reply."""

import pytest
from tests.node.features.blocking.queue_cluster import MS

from quorate.node.features.blocking.readers import GROUP_WAIT_US, MAX_SHARED_BYTES

WAIT = "XREAD BLOCK 0 STREAMS s 0"


def entry(number, value=b"v"):
    return [b"%d-0" % number, [b"f", value]]


def test_equal_calls_are_executed_once(cluster):
    readers = [cluster.send(cluster.follower, WAIT) for _ in range(3)]
    cluster.call("XADD s 1 f v")
    assert [reader.take_replies() for reader in readers] == [[[[b"s", [entry(1)]]]]] * 3
    assert cluster.info(cluster.follower, "keyspace_hits") == 1


def test_readers_with_other_calls_or_settings_get_their_own_replies(cluster):
    settings = ["SELECT 0", "SELECT 1", "HELLO 3"]
    calls = [(setting, WAIT) for setting in settings] + [("PING", "XREAD COUNT 1 " + WAIT[6:])]
    readers = [cluster.send(cluster.follower, *call) for call in calls]
    for reader in readers:
        reader.take()
    adds = ["XADD s 1 f v", "XADD s 2 f v"]
    cluster.send(cluster.leader, "MULTI", *adds, "SELECT 1", "XADD s 3 f v", "EXEC")
    cluster.run(5 * MS)
    plain, in_other_database, with_map, counted = readers
    assert plain.take_replies() == [[[b"s", [entry(1), entry(2)]]]]
    assert in_other_database.take_replies() == [[[b"s", [entry(3)]]]]
    assert with_map.take().startswith(b"%1\r\n")
    assert counted.take_replies() == [[[b"s", [entry(1)]]]]


def test_reply_is_not_shared_with_a_user_that_has_lost_the_right(cluster):
    cluster.call("ACL SETUSER reader on nopass +@all ~s")
    allowed = cluster.send(cluster.follower, WAIT)
    denied = cluster.send(cluster.follower, "AUTH reader any", WAIT)
    cluster.run(5 * MS)
    assert denied.take() == b"+OK\r\n"
    cluster.send(cluster.leader, "ACL SETUSER reader resetkeys", "XADD s 1 f v")
    cluster.run(5 * MS)
    assert allowed.take_replies() == [[[b"s", [entry(1)]]]]
    assert denied.take().startswith(b"-NOPERM")


def test_reply_is_not_kept_for_a_later_state(cluster):
    cluster.call("XADD s 1 f v")
    assert cluster.call(WAIT) == [[b"s", [entry(1)]]]
    cluster.call("XADD s 2 f v")
    assert cluster.call(WAIT) == [[b"s", [entry(1), entry(2)]]]


def test_reply_that_is_too_long_to_share_reaches_every_reader(cluster):
    value = b"v" * MAX_SHARED_BYTES
    readers = [cluster.send(cluster.follower, WAIT) for _ in range(2)]
    cluster.leader.connect().send(b"XADD", b"s", b"1", b"f", value)
    cluster.run(5 * MS)
    assert [reader.take_replies() for reader in readers] == [[[[b"s", [entry(1, value)]]]]] * 2


def test_group_on_a_follower_that_lags_misses_no_acknowledged_entry(cluster):
    cluster.call("XADD s 1 f v")
    cluster.loses = lambda packet: packet.to == cluster.follower.id
    cluster.call("XADD s 2 f v")
    readers = [cluster.send(cluster.follower, WAIT) for _ in range(2)]
    cluster.run(2 * GROUP_WAIT_US)
    assert not any(reader.take() for reader in readers)
    cluster.heal()
    cluster.run(1000 * MS)
    assert [reader.take_replies() for reader in readers] == [[[[b"s", [entry(1), entry(2)]]]]] * 2


@pytest.mark.long
def test_readers_without_a_read_index_fail_like_other_reads(cluster):
    cluster.isolate(cluster.follower.id)
    readers = [cluster.send(cluster.follower, call) for call in (WAIT, WAIT, "GET k")]
    cluster.run(10_000 * MS)
    (reply,) = {reader.take() for reader in readers}
    assert reply.startswith(b"-UNAVAILABLE")
