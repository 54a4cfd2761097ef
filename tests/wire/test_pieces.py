"""Large messages in pieces, on lines of every speed, in virtual time."""

import heapq
import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.wire.helpers import connected

from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import AppendEntries, Forward, PreVote
from quorate.raft.settings import Settings
from quorate.wire.errors import PeerProtocolError
from quorate.wire.peer_frame import FrameKind, FrameReader, encode_frame
from quorate.wire.pieces import (
    LARGE_MESSAGE_BYTES,
    LONGEST_QUEUEING_US,
    MIN_WINDOW_BYTES,
    SMALLEST_SHARE,
)

SECOND_US = 1_000_000
MIB = 1024 * 1024


def entries(number, size, *, term=1):
    entry = Entry(index=1, term=term, time_ms=1, kind=EntryKind.DATA, data=bytes(size))
    return AppendEntries(
        id=number, term=term, prev_log_index=0, prev_log_term=0, leader_commit=0, entries=(entry,)
    )


def heartbeat(number, *, term=1):
    return AppendEntries(
        id=number, term=term, prev_log_index=0, prev_log_term=0, leader_commit=0, entries=()
    )


class Line:
    """Both ends of a connection over a line with a queue in front of it, as in a router."""

    def __init__(self, *, bytes_per_s, latency_us=100):
        self.bytes_per_s = bytes_per_s
        self.latency_us = latency_us
        self.now = 0
        self.arrived = {}
        self.sent = FrameReader()
        self.longest_silence_us = 0
        self._last_sign = 0
        self._free_at = 0
        self._on_the_way = []
        self._order = itertools.count()
        self.sender, self.receiver = connected(64 * MIB, round_trip_us=2 * latency_us)

    def send(self, *messages):
        self._carry(self.sender.send(messages, self.now))

    def run_until(self, time):
        while self._on_the_way and self._on_the_way[0][0] <= time:
            self.now, _, end, data = heapq.heappop(self._on_the_way)
            for message in end.receive(data):
                self.arrived[message.id] = self.now
            output = end.take_output(self.now)
            if end is self.sender:
                self.longest_silence_us = max(self.longest_silence_us, self.now - self._last_sign)
                self._last_sign = self.now
                self._carry(output)
            elif output:
                self._deliver(self.now + self.latency_us, self.sender, output)
        self.now = time

    def _carry(self, data):
        self.sent.feed(data)
        for begin in range(0, len(data), 1448):
            packet = data[begin : begin + 1448]
            self._free_at = max(self._free_at, self.now)
            self._free_at += len(packet) * SECOND_US // self.bytes_per_s
            self._deliver(self._free_at + self.latency_us, self.receiver, packet)

    def _deliver(self, time, end, data):
        heapq.heappush(self._on_the_way, (time, next(self._order), end, data))


MBIT = 1_000_000 // 8


@pytest.mark.long
@pytest.mark.parametrize("speed", [MBIT // 2, 2 * MBIT, 10 * MBIT, 100 * MBIT, 1000 * MBIT])
def test_heartbeats_pass_large_messages(speed):
    line = Line(bytes_per_s=speed)
    line.send(entries(1, MIB))
    sent_at = {}
    for number in range(2, 10_000):
        if 1 in line.arrived:
            break
        sent_at[number] = line.now
        line.send(heartbeat(number))
        line.run_until(line.now + 100_000)
    line.run_until(line.now + SECOND_US)
    longest = max(line.arrived[number] - time for number, time in sent_at.items())
    assert longest < Settings().election_timeout_us // 2
    assert line.longest_silence_us < 3 * LONGEST_QUEUEING_US
    assert line.arrived[1] < 1.2 * MIB / speed * SECOND_US + 20_000


def test_receipts_are_contact_until_a_request_has_arrived():
    line = Line(bytes_per_s=1000 * MBIT)
    line.send(entries(1, 4 * MIB))  # opens the window
    line.run_until(SECOND_US)
    line.bytes_per_s = 10 * MBIT
    heard_at = line.now
    line.run_until(line.now + 1)
    line.send(PreVote(2, 1, 0, 0), entries(3, 2 * MIB))
    line.send(heartbeat(4))
    line.run_until(line.now + SECOND_US // 2)
    assert list(line.arrived) == [1, 2], "the heartbeat waits behind a whole window"
    assert line.sender.receipts_are_contact(heard_at=heard_at)
    assert not line.sender.receipts_are_contact(heard_at=None)
    line.send(entries(5, MIB))
    line.run_until(line.now + 4 * SECOND_US)
    assert not line.sender.receipts_are_contact(heard_at=heard_at)
    assert line.sender.receipts_are_contact(heard_at=line.arrived[4])


def test_receipts_for_earlier_pieces_prove_no_arrival():
    """More pieces are written behind a heartbeat, while receipts come for those in front of it."""
    line = Line(bytes_per_s=1000 * MBIT)
    line.send(entries(1, 4 * MIB))  # opens the window
    line.run_until(SECOND_US)
    line.bytes_per_s = 100 * MBIT
    heard_at = line.now - 1
    line.send(entries(2, 8 * MIB))
    line.send(heartbeat(3))
    while 3 not in line.arrived:
        assert line.sender.receipts_are_contact(heard_at=heard_at)
        line.run_until(line.now + 1_000)
    assert 2 not in line.arrived


@pytest.mark.parametrize("large", [entries(1, 20_000), Forward(1, 1, bytes(20_000))], ids=type)
def test_receipts_for_a_resent_request_are_no_contact(large):
    line = Line(bytes_per_s=10 * MBIT)
    for second, is_contact in ((1, True), (2, False)):
        line.run_until(second * SECOND_US)
        line.send(large)
        line.run_until(line.now + SECOND_US // 2)
        assert line.sender.receipts_are_contact(heard_at=0) is is_contact


@pytest.mark.long
def test_long_distance_keeps_speed():
    line = Line(bytes_per_s=1000 * MBIT, latency_us=50_000)
    line.send(*[entries(number, MIB) for number in range(1, 41)])
    line.run_until(4 * SECOND_US)
    assert len(line.arrived) == 40


@pytest.mark.parametrize("speed", [MBIT, 10 * MBIT, 1000 * MBIT])
def test_pieces_have_minimum_length(speed):
    """Without a minimum, a receipt for nine bytes would be followed by a piece of nine bytes."""
    line = Line(bytes_per_s=speed)
    line.send(entries(1, MIB))
    line.run_until(20 * SECOND_US)
    assert line.arrived
    sizes = []
    while frame := line.sent.next_frame(MIB):
        sizes.append(len(frame[1]))
    assert min(sizes[:-1]) >= MIN_WINDOW_BYTES // SMALLEST_SHARE


@pytest.mark.long
def test_latency_increase_is_learned():
    line = Line(bytes_per_s=1000 * MBIT)
    line.latency_us = 100_000
    line.send(*[entries(number, MIB) for number in range(1, 21)])
    line.run_until(10 * SECOND_US)
    assert len(line.arrived) == 20


@pytest.mark.long
def test_slower_line_shrinks_window():
    line = Line(bytes_per_s=1000 * MBIT)
    line.send(*[entries(number, MIB) for number in range(1, 11)])
    line.run_until(SECOND_US)
    line.bytes_per_s = 10 * MBIT
    line.send(entries(11, 8 * MIB))
    line.run_until(line.now + 5 * SECOND_US)  # until the bytes of the larger window have arrived
    line.send(heartbeat(12))
    sent_at = line.now
    line.run_until(sent_at + SECOND_US)
    assert line.arrived[12] - sent_at < 3 * LONGEST_QUEUEING_US


def test_entries_and_proposals_stay_in_order():
    line = Line(bytes_per_s=10 * MBIT)
    line.send(entries(1, MIB), entries(2, 10), Forward(id=3, term=1, data=b"x"))
    line.send(entries(4, 10))
    line.run_until(2 * SECOND_US)
    assert list(line.arrived) == [1, 2, 3, 4]


def test_new_term_drops_unsent():
    line = Line(bytes_per_s=10 * MBIT)
    proposal = Forward(id=4, term=1, data=bytes(LARGE_MESSAGE_BYTES))
    line.send(entries(1, MIB), entries(2, MIB), entries(3, 10), proposal)
    line.run_until(SECOND_US // 10)
    line.send(PreVote(id=5, term=2, last_log_index=1, last_log_term=1))
    line.run_until(10 * SECOND_US)
    assert sorted(line.arrived) == [1, 5]  # a part of message 1 had been sent
    assert not line.sender.is_carrying


@pytest.mark.long
@given(st.lists(st.integers(1, 60_000), min_size=1, max_size=5), st.randoms(use_true_random=False))
def test_pieces_in_any_chunks(sizes, rng):
    a, b = connected(MIB)
    messages = [entries(number, size) for number, size in enumerate(sizes)]
    data, received = a.send(messages, 0), []
    while data:
        cut = rng.randrange(1, len(data) + 1)
        received += b.receive(data[:cut])
        data = data[cut:]
        a.receive(b.take_output(0))
        data += a.take_output(0)
    assert sorted(received, key=lambda message: message.id) == messages
    assert not a.is_carrying


@pytest.mark.parametrize(
    "frame",
    [
        encode_frame(FrameKind.RECEIPT, (1).to_bytes(8)),
        encode_frame(FrameKind.RECEIPT, b"\0"),
    ],
)
def test_impossible_receipt_is_refused(frame):
    a, _ = connected()
    with pytest.raises(PeerProtocolError, match="receipt"):
        a.receive(frame)


def test_too_long_message_is_refused():
    a, _ = connected(1000)
    piece = encode_frame(FrameKind.PIECE, bytes(600))
    assert a.receive(piece) == []
    with pytest.raises(PeerProtocolError, match="message of 1200 bytes, the limit is 1000"):
        a.receive(piece)
