"""The proxy's memory is bounded."""

import pytest
from tests.proxy.rig import Rig

from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB

ECHO = encode_command("ECHO", bytes(MIB // 4))
LARGE_REPLY = f"SETRANGE k {MIB // 4} x; GET k"


def test_client_beyond_the_limit_is_refused():
    rig = Rig(max_connections=1)
    first, second = rig.connect(), rig.connect()
    assert second.take() == b"-ERR max number of clients reached\r\n"
    assert (first.call("PING"), second.is_closed) == ([b"PONG"], True)


def test_client_without_a_timeout_is_not_read_while_its_commands_wait():
    rig = Rig()
    client = rig.connect("ioredis 5.6.1")
    client.write(ECHO * 6)
    assert not client.is_read
    assert len(client.replies(6)) == 6
    assert client.is_read


@pytest.mark.long
def test_large_replies_wait_for_their_reader():
    rig = Rig()
    client = rig.connect()
    client.call(f"SETRANGE k {MIB} x")
    client.begin("; ".join(["GET k"] * 20 + ["DEL k"]))
    rig.run(5)
    assert MIB < rig.metric("buffer_bytes") < 6 * MIB
    assert client.replies(21) == [bytes(MIB) + b"x"] * 20 + [1]


@pytest.mark.long
@pytest.mark.parametrize(("limit", "fits"), [(16 * MIB, True), (4 * MIB, False)])
def test_pipeline_that_is_read_late_works_within_the_limit(limit, fits):
    rig = Rig(max_buffer_bytes=limit)
    client, other = rig.connect(), rig.connect()
    for _ in range(32):
        rig.until(lambda: client.is_read)
        client.write(ECHO)
        assert rig.metric("buffer_bytes") <= limit
    assert client.replies(32)[31] == (bytes(MIB // 4) if fits else "NOTEXECUTED")
    assert other.call("PING") == [b"PONG"]


def test_open_transaction_counts():
    rig = Rig(max_buffer_bytes=MIB)
    client = rig.connect()
    client.call("MULTI")
    for _ in range(5):
        client.write(ECHO)
    assert client.replies(5)[4] == "NOTEXECUTED"
    assert client.call("EXEC") == ["EXECABORT"]


def test_request_that_is_too_large_is_refused_in_its_place():
    client = Rig().connect()
    client.write(b"INCR n\r\nINCR n\r\n*2\r\n$4\r\nECHO\r\n$%d\r\n" % (65 * MIB))
    for _ in range(65):
        client.write(bytes(MIB))
    client.write(b"\r\nINCR n\r\n")
    assert client.replies(4) == [1, 2, "ERR", 3]


@pytest.mark.long
def test_batch_whose_replies_outgrow_the_limit_is_given_up():
    rig = Rig(max_buffer_bytes=8 * MIB)
    client = rig.connect()
    client.call(f"SETRANGE k {5 * MIB} x; RPUSH l a")
    assert client.call("LPOP l" + "; GET k; INCR n" * 6) == [
        "UNKNOWN",
        *["UNAVAILABLE", "UNKNOWN"] * 6,
    ]
    rig.until(lambda: client.call("LLEN l") == [1])


def test_read_with_the_longest_timeout_holds_up_no_other_client():
    rig = Rig()
    reader = rig.connect()
    reader.begin(f"XREAD BLOCK {2**63 - 1} STREAMS s $")
    rig.run(0.1)
    assert rig.connect().call("XADD s 1-1 f v") == [b"1-1"]
    assert reader.replies(1) == [[[b"s", [[b"1-1", [b"f", b"v"]]]]]]
    assert reader.call(f"XREAD BLOCK {2**63} STREAMS s 1-1") == ["ERR"]


@pytest.mark.parametrize("pop", ["LPOP l", "BLPOP l 0"])
@pytest.mark.parametrize("is_sent", [False, True])
def test_unsent_element_of_a_client_that_is_closed_for_memory_is_put_back(pop, is_sent):
    """The replies of other clients closed a worker in the middle of a large job, which was lost."""
    rig = Rig(max_buffer_bytes=MIB // 2)
    worker, other = rig.connect(), rig.connect()
    other.write(encode_command("RPUSH", "l", bytes(MIB // 3)))
    other.replies(1)
    worker.begin(pop)
    rig.run(0.2)
    if is_sent:
        worker.take()
        worker.write(encode_command("ECHO", bytes(MIB // 3)))
        rig.run(0.2)
    other.call(LARGE_REPLY)
    rig.run(0.2)
    assert worker.is_closed
    assert other.call("LLEN l") == [0 if is_sent else 1]
    assert rig.metric("lost_elements_total") == 0


@pytest.mark.parametrize("pops", ["LPOP l; LPOP l", "BLPOP l 0; BLPOP l 0"])
def test_unsent_elements_of_a_pipeline_are_put_back_at_the_limit(pops):
    rig = Rig(max_buffer_bytes=MIB // 2)
    worker, other = rig.connect(), rig.connect()
    other.write(encode_command("RPUSH", "l", *[bytes(MIB // 50), bytes(MIB // 3)]))
    other.replies(1)
    worker.begin(pops)
    rig.run(0.2)
    other.call(LARGE_REPLY)
    rig.run(0.2)
    assert (worker.is_closed, other.call("LLEN l")) == (True, [2])
    assert rig.metric("lost_elements_total") == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("pops", "left"),
    [
        ("LPOP l", 2),
        ("LPOP l; LPOP l", 2),
        ("BLPOP l 0; BLPOP l 0", 2),
        ("BLPOP l 0; LPOP empty", 2),
        ("LPOP empty; BLPOP l 0", 2),
        ("LPOP empty; LPOP empty", 2),
        ("LMOVE l m LEFT LEFT; LMOVE l m LEFT LEFT", 0),
    ],
)
@pytest.mark.parametrize("is_sent", [False, True])
def test_unsent_elements_of_a_client_that_resets_are_put_back(pops, left, is_sent):
    """Only the last reply was recovered. A quick move keeps its effect, like any other write."""
    rig = Rig()
    worker, other = rig.connect(), rig.connect()
    other.call("RPUSH l a b")
    worker.begin(pops)
    rig.run(0.2)
    if is_sent:
        worker.take()
        worker.begin("PING")
        (left,) = other.call("LLEN l")
    worker.leave()
    rig.run(0.2)
    assert (other.call("LLEN l"), rig.metric("lost_elements_total")) == ([left], 0)


def test_unsent_keepalive_is_not_taken_for_a_lost_element():
    rig = Rig()
    worker = rig.connect("redis-py 8.0.0")
    worker.call("HELLO 3; RPUSH l a")
    assert worker.call("LPOP l") == [b"a"]
    rig.crash()
    worker.begin("ZREM unacked_index t")
    rig.until(worker.unsent_bytes)
    worker.leave()
    assert rig.metric("lost_elements_total") == 0
