"""What a node does with `RESTORE` before the log: it decodes, in slices and within limits."""

import lzf
import pytest
from tests.node.connections.test_long_requests import LEVEL_6, started, transact
from tests.node.memory_cluster import Cluster, encode
from tests.node.upkeep.test_levels import ask
from tests.transfer.rdb_bytes import checked, length

from quorate.rdb.writer import dump_list, dump_string
from quorate.wire.resp_limits import LargeRequestLimits

TWO = dump_list(2, [b"a", b"b"])
SMALL_REQUESTS = LargeRequestLimits(max_request_bytes=1_000_000)


def compressed_list(count, size):
    data = lzf.compress(bytes(size))
    element = b"\xc3" + length(len(data)) + length(size) + data
    return checked(b"\x01" + length(count) + element * count + b"\x09\x00")


def batch(session, seq, *calls):
    return "QUORATE.BATCH", session, 1, seq, *(w for call in calls for w in (len(call), *call))


def test_pipeline_keeps_its_order():
    cluster, client = started()
    calls = [("restore", "k", 0, TWO), ("RPUSH", "k", "c"), ("RESTORE", "k", 0, TWO), ("DUMP", "k")]
    client.send_raw(b"".join(encode(*call) for call in calls))
    cluster.settle()
    restored, pushed, busy, dumped = client.take_replies()
    assert (restored, pushed, dumped) == (b"OK", 3, dump_list(3, [b"a", b"b", b"c"]))
    assert str(busy).startswith("BUSYKEY")


def test_damaged_payload_fails_alone_when_the_transaction_is_executed():
    cluster, client = started()
    calls = [("RESTORE", "k", 0, "damaged"), ("RESTORE", "k", 0, TWO), ("LLEN", "k")]
    *queued, (damaged, *others) = transact(cluster, client, *calls)
    assert (queued, others) == ([b"OK", *[b"QUEUED"] * 3], [b"OK", 2])
    assert str(damaged) == "ERR DUMP payload version or checksum are wrong"
    assert ask(cluster, client, "QUORATE.EXEC", 0, 4, "restore", "other", 0, TWO) == [b"OK"]


def test_session_recognises_a_repetition_on_any_node():
    cluster = Cluster(3)
    cluster.run_until_led()
    clients = [server.connect() for server in cluster.servers.values()]
    once, batched = (
        ask(cluster, clients[0], *w) for w in (["QUORATE.SESSION"], ["QUORATE.OPEN", 1])
    )
    for client in clients:
        assert ask(cluster, client, "ONCE", once, 1, 0, "RESTORE", "a", 9000, TWO) == b"OK"
        calls = ("INCR", "n"), ("RESTORE", "b", 9000, TWO), ("LPOP", "b")
        assert ask(cluster, client, *batch(batched, 1, *calls)) == [3, 1, b"OK", b"a"]


def test_other_clients_are_served_while_a_payload_is_decoded():
    cluster, client = started()
    other = cluster.leader.connect()
    client.send("RESTORE", "k", 0, compressed_list(20, 1000))
    other.send("PING")
    cluster.leader.turn()
    assert (client.take(), other.take()) == (b"", b"+PONG\r\n")
    cluster.settle()
    assert client.take_replies() == [b"OK"]


@pytest.mark.parametrize(
    ("payload", "error"),
    [
        (compressed_list(1, 200_001), "ERR string exceeds maximum allowed size (200000 bytes)"),
        (compressed_list(6, 200_000), "ERR decoded payload exceeds maximum allowed size"),
    ],
    ids=["string", "whole"],
)
def test_limits_hold_for_the_plain_value(payload, error):
    cluster, client = started(max_large_value_bytes=200_000, large_request=SMALL_REQUESTS)
    assert str(ask(cluster, client, "RESTORE", "k", 0, payload)).startswith(error)
    _, refused, aborted = transact(cluster, client, ("RESTORE", "k", 0, payload))
    assert str(refused).startswith(error)
    assert str(aborted).startswith("EXECABORT")
    assert ask(cluster, client, "RESTORE", "k", 0, dump_string(b"v")) == b"OK"


def test_payloads_that_are_too_large_together():
    cluster, client = started(large_request=SMALL_REQUESTS)
    calls = [("RESTORE", key, 0, compressed_list(3, 200_000)) for key in "ab"]
    assert "transaction exceeds" in str(transact(cluster, client, *calls)[2])
    session = ask(cluster, client, "QUORATE.OPEN", 1)
    assert ask(cluster, client, *batch(session, 1, *calls)) == [1, b"OK"]
    assert ask(cluster, client, *batch(session, 2, calls[1])) == [1, b"OK"]


@pytest.mark.long
def test_many_clients_cannot_fill_the_memory_with_short_payloads():
    limits = {"node_pending_bytes": 1_000_000, "node_incomplete_bytes": 1_000_000}
    cluster, _ = started(large_request=SMALL_REQUESTS, **limits)
    clients = [cluster.leader.connect() for _ in range(8)]
    for number, client in enumerate(clients):
        client.send("RESTORE", number, 0, compressed_list(3, 300_000))
    cluster.settle()
    assert {client.take().split()[0] for client in clients} == {b"+OK", b"-NOTEXECUTED"}


def test_earlier_level_has_neither_command():
    cluster, client = started(LEVEL_6)
    for call in (("RESTORE", "k", 0, TWO), ("DUMP", "k")):
        assert "unknown command" in str(ask(cluster, client, *call))
