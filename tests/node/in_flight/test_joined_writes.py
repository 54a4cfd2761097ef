"""Writes of a plain connection that arrive together are submitted as one, with equal results."""

import hiredis
import pytest
from tests.node.memory_cluster import Cluster, encode

from quorate.codec.batch import Submission, decode_batch
from quorate.node.calls.sizes import REQUEST_BYTES
from quorate.node.in_flight.in_flight import MAX_JOINED_BYTES, InFlight
from quorate.node.limits import NodeLimits
from quorate.raft.entry import EntryKind
from quorate.replica.settings import SessionLimits

SECOND = 1_000_000


def submissions(server):
    """Returns all committed submissions."""
    raft = server.node.raft
    entries = [raft.committed_entry(index) for index in range(1, raft.commit_index + 1)]
    operations = [
        operation
        for entry in entries
        if entry.kind is EntryKind.DATA
        for operation in decode_batch(entry.data)
    ]
    return [operation for operation in operations if isinstance(operation, Submission)]


def appends(count):
    return encode("APPEND", "k", "x") * count


def test_each_write_has_its_reply():
    cluster = Cluster(1)
    server = cluster.run_until_led()
    client = server.connect()
    client.send_raw(appends(3) + encode("SET", "k", "v") + appends(1) + encode("DEL", "k", "l"))
    cluster.settle()
    assert client.take_replies() == [1, 2, 3, b"OK", 2, 1]
    (submission,) = submissions(server)
    assert submission.first_seq == 1
    assert len(submission.commands) == 6


def test_answers_in_between_keep_place():
    cluster = Cluster(1)
    server = cluster.run_until_led()
    client = server.connect()
    one = appends(2) + encode("PING") + appends(1) + encode("GET", "k") + appends(1)
    client.send_raw(one * 2)
    cluster.settle()
    assert client.take_replies() == [
        *(1, 2, b"PONG", 3, b"xxx", 4),
        *(5, 6, b"PONG", 7, b"xxxxxxx", 8),
    ]


def test_one_that_fails_fails_alone():
    cluster = Cluster(1)
    server = cluster.run_until_led()
    client = server.connect()
    client.send_raw(appends(1) + encode("INCRBY", "k", 1) * 2 + encode("SET", "l", "v"))
    cluster.settle()
    first, *failed, last = client.take_replies()
    assert (first, last) == (1, b"OK")
    assert [type(reply) for reply in failed] == [hiredis.ReplyError] * 2


@pytest.mark.parametrize("window", [1, 2, 3, 5])
def test_joined_writes_may_exceed_window(window):
    """The first writes are acknowledged before the last ones are executed."""
    cluster = Cluster(1, session_limits=SessionLimits(ordered_window=window))
    server = cluster.run_until_led()
    client = server.connect()
    client.send_raw(appends(9))
    cluster.run(SECOND)
    assert client.take_replies() == list(range(1, 10))


def test_abandoned_writes_report_each_outcome():
    cluster = Cluster(
        1,
        limits=NodeLimits(retry_delay_us=SECOND, command_timeout_us=SECOND // 2),
        session_limits=SessionLimits(ordered_window=2),
    )
    server = cluster.run_until_led()
    client = server.connect()
    client.send_raw(appends(4))
    cluster.run(SECOND // 2)
    one, two, *others = client.take_replies()
    assert (one, two) == (1, 2)
    assert [str(reply).split()[0] for reply in others] == ["UNKNOWN"] * 2


def test_each_write_counts_as_command():
    cluster = Cluster(3, limits=NodeLimits(connection_pending=5))
    leader = cluster.run_until_led()
    client = leader.connect()
    cluster.isolate(leader.id)
    client.send_raw(appends(20))
    cluster.settle()
    assert leader.node.gateway.clients.is_congested(client.id)
    cluster.heal()
    cluster.run(SECOND)
    assert client.take_replies() == list(range(1, 21))


def test_joined_size_is_bounded():
    """Without the limit, a submission could become much larger than allowed."""
    cluster = Cluster(1, limits=NodeLimits(command_timeout_us=SECOND))
    server = cluster.run_until_led()
    client = server.connect()
    slots = set()
    command = encode("SET", "k", "v" * 1000)
    most = MAX_JOINED_BYTES // (1000 + REQUEST_BYTES)
    client.send_raw(command * (3 * most))
    in_flight = server.node.parts.get(InFlight)
    server.read_clients()
    for slot in in_flight.unanswered:
        slots.add(slot)
        assert slot.size <= MAX_JOINED_BYTES
    assert len(slots) >= 3
    cluster.settle()
    assert client.take_replies() == [b"OK"] * (3 * most)
