import contextlib

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.wire.helpers import caller, connected, cut, hello_of, listener, one_by_one

from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import AppendEntries, Forward, PreVote, ReadIndexAnswer
from quorate.wire.errors import PeerProtocolError, PeerRefusedError
from quorate.wire.peer_frame import FrameKind, encode_frame
from quorate.wire.peer_hello import MAX_HELLO_BYTES, encode_hello
from quorate.wire.peer_link import MAGIC

MESSAGES = [
    PreVote(id=1, term=2, last_log_index=3, last_log_term=2),
    AppendEntries(
        id=2,
        term=2,
        prev_log_index=3,
        prev_log_term=2,
        leader_commit=3,
        entries=tuple(
            Entry(index=i, term=2, time_ms=i, kind=EntryKind.DATA, data=b"x" * i)
            for i in range(4, 90)
        ),
    ),
    ReadIndexAnswer(id=3, term=2, read_index=None),
    Forward(id=4, term=2, data=b"\x00\xff"),
]


def test_hellos_are_exchanged():
    a, b = connected()
    assert a.hello == hello_of(2, None)
    assert b.hello == hello_of(1, 2)


def test_messages_both_ways():
    a, b = connected()
    assert b.receive(a.send(MESSAGES, 0)) == MESSAGES
    assert a.receive(b.send(MESSAGES, 0)) == MESSAGES


@pytest.mark.long
@given(st.lists(st.integers(0, 6000), max_size=8))
def test_messages_in_any_chunks(places):
    a, b = connected()
    data = a.send(MESSAGES, 0)
    received = []
    for chunk in cut(data, places):
        received += b.receive(chunk)
    assert received == MESSAGES


def test_messages_byte_by_byte():
    a, b = connected()
    other = listener()
    for byte in one_by_one(caller().greet()):
        assert other.hello is None
        assert other.receive(byte) == []
    assert other.hello == hello_of(1, 2)

    received = []
    for byte in one_by_one(a.send(MESSAGES, 0)):
        received += b.receive(byte)
    assert received == MESSAGES


def test_early_messages_are_held_back():
    a, _ = connected()
    b = listener()
    assert b.receive(caller().greet() + a.send([MESSAGES[0]], 0)) == []
    assert b.receive(a.send([MESSAGES[1]], 0)) == []
    assert b.accept() == MESSAGES[:2]
    assert b.receive(a.send([MESSAGES[2]], 0)) == [MESSAGES[2]]


def test_held_back_bytes_are_bounded():
    b = listener(max_frame_bytes=1000)
    assert b.receive(caller().greet() + bytes(1000)) == []
    with pytest.raises(PeerProtocolError, match=r"node 1 .* 1001 bytes before it was accepted"):
        b.receive(b"x")


@pytest.mark.parametrize("greeted", [False, True])
def test_refused_server_gets_reason(greeted):
    a, b = caller(), listener()
    b.receive(a.greet())
    greeting = b.greet() if greeted else b""
    refusal = greeting + b.refuse("it is of another cluster\nFORGED")
    if greeted:
        a.receive(greeting)
        a.accept()
        refusal = refusal[len(greeting) :]
    # Before the hello, only the address that the caller has connected to is known.
    name = "node 2" if greeted else "the server at the address of node 2"
    with pytest.raises(
        PeerRefusedError, match=rf"^{name} refuses this .*: it is of another cluster\?FORGED"
    ):
        a.receive(refusal)


def test_refused_server_is_ignored():
    a, b = caller(), listener()
    b.receive(a.greet())
    b.refuse("no")
    assert b.receive(encode_frame(FrameKind.MESSAGE, b"")) == []


def test_longest_frame():
    overhead = len(connected()[0].send([Forward(id=1, term=1, data=bytes(999))], 0)) - 999 - 9
    a, b = connected(max_frame_bytes=1000 + overhead)
    longest = Forward(id=1, term=1, data=bytes(1000))
    assert b.receive(a.send([longest], 0)) == [longest]
    longer, _ = connected()
    frame = longer.send([Forward(id=1, term=1, data=bytes(1001))], 0)
    with pytest.raises(PeerProtocolError, match=r"node 1 broke .*: frame of \d+ bytes, the limit"):
        b.receive(frame[:9])


def test_long_hello_is_refused():
    frame = encode_frame(FrameKind.HELLO, bytes(MAX_HELLO_BYTES + 1))
    with pytest.raises(PeerProtocolError, match=r"a stranger broke .*: frame of 8193 bytes"):
        listener().receive(MAGIC + frame[:9])


A_HELLO = encode_frame(FrameKind.HELLO, encode_hello(hello_of(1, 2)))


@pytest.mark.parametrize(
    ("data", "fault"),
    [
        (b"GET / HTTP/1.1\r\n", "not a quorate server, it sent b'GET / HTTP/1.1"),
        (b"Q\x00", "not a quorate server, it sent b'Q"),
        (b"*1\r\n$4\r\nPING\r\n", "not a quorate server"),
        (MAGIC + encode_frame(FrameKind.MESSAGE, b"\x93\x07\x01\x01"), "MESSAGE out of turn"),
        (MAGIC + encode_frame(FrameKind.HELLO, b"\x93\x07\x01\x01"), "not a hello"),
        (MAGIC + encode_frame(FrameKind.REFUSAL, b"\x91\x07"), "not a refusal"),
        (MAGIC + A_HELLO[:-1] + b"\x01", "wrong checksum"),
        (MAGIC + b"\x00\x00\x00\x00" * 2 + b"\x63", "frame of an unknown kind, 99"),
    ],
)
def test_unknown_caller_is_refused(data, fault):
    called = "the server at the address of node 2"
    for connection, name in ((caller(), called), (listener(), "a stranger")):
        with pytest.raises(PeerProtocolError, match=f"{name} broke the protocol.*: .*{fault}"):
            connection.receive(data)
        assert connection.receive(A_HELLO) == []
        assert connection.hello is None


@pytest.mark.parametrize(
    ("frame", "fault"),
    [
        (A_HELLO, "HELLO out of turn"),
        (encode_frame(FrameKind.MESSAGE, b"\xc1"), "not a peer message"),
        (encode_frame(FrameKind.MESSAGE, b"\x93\x63\x01\x01"), "not a peer message"),
        (encode_frame(FrameKind.MESSAGE, b"\x95\x01\x01\x01\x01\x01")[:-1] + b"\x02", "checksum"),
    ],
)
def test_faulty_member_is_named(frame, fault):
    _, b = connected()
    with pytest.raises(PeerProtocolError, match=f"node 1 broke the protocol .*: .*{fault}"):
        b.receive(frame)
    assert b.receive(frame) == []


@pytest.mark.long
@given(st.binary(max_size=80), st.sampled_from(["stranger", "magic", "open", "framed"]))
def test_any_bytes_are_handled(data, stage):
    b = connected()[1] if stage in ("open", "framed") else listener()
    if stage == "magic":
        b.receive(MAGIC)
    with contextlib.suppress(PeerProtocolError):
        b.receive(encode_frame(FrameKind.MESSAGE, data) if stage == "framed" else data)


@pytest.mark.parametrize("code", [True, False, None])
def test_a_refusal_says_whether_data_was_lost(*, code: bool | None) -> None:
    a = caller()
    body = msgspec.msgpack.encode(["any text", False, False, True, code])
    with pytest.raises(PeerRefusedError) as raised:
        a.receive(MAGIC + encode_frame(FrameKind.REFUSAL, body))
    assert raised.value.has_lost_data is bool(code)
