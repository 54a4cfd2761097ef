"""A snapshot on its way to one follower: what is sent next, and which answers count."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.configurations import configuration_of

from quorate.raft.leader.snapshot_transfer import (
    MAX_BACKOFF,
    MAX_REMEMBERED_CHUNKS,
    SnapshotTransfer,
)
from quorate.raft.snapshot import SnapshotMetadata

SIZE = 10
PIECE = 4
TIMEOUT = 100


def metadata(index):
    return SnapshotMetadata(index, 1, 0, configuration_of([1, 2, 3]))


def new_transfer():
    return SnapshotTransfer(metadata(5), SIZE)


def send(transfer, request_id, now=0):
    length = min(PIECE, transfer.size - transfer.offset)
    transfer.sent(request_id, length, now=now, timeout_us=TIMEOUT)


def test_one_piece_at_a_time():
    transfer = new_transfer()
    assert transfer.may_send(0)
    send(transfer, 1)
    assert not transfer.may_send(TIMEOUT - 1)
    assert transfer.answered(1, PIECE) == 0
    assert (transfer.offset, transfer.may_send(0)) == (PIECE, True)


def test_unanswered_pieces_slow_down():
    """Later pieces keep the long timeout until there is a new link: this one may be slow."""
    transfer = new_transfer()
    now = 0
    pauses = []
    for request_id in range(1, 6):
        send(transfer, request_id, now)
        assert transfer.expires_at is not None
        pauses.append(transfer.expires_at - now)
        now = transfer.expires_at
        assert transfer.may_send(now)
    assert pauses == [100, 200, 400, 400, 400]
    assert MAX_BACKOFF == 4
    transfer.answered(1, PIECE)
    send(transfer, 6, now)
    assert transfer.expires_at == now + MAX_BACKOFF * TIMEOUT
    transfer.restart()
    send(transfer, 7, now)
    assert transfer.expires_at == now + TIMEOUT


def test_only_last_request_leads_back():
    transfer = new_transfer()
    send(transfer, 1)
    transfer.answered(1, PIECE)
    send(transfer, 2)
    transfer.answered(1, 0)
    assert transfer.offset == PIECE
    transfer.answered(2, 0)
    assert (transfer.offset, transfer.may_send(TIMEOUT - 1)) == (0, False)


def test_discarded_snapshot_is_doubted():
    transfer = new_transfer()
    for request_id in (1, 2):
        send(transfer, request_id)
        transfer.answered(request_id, PIECE * request_id)
    send(transfer, 3)
    transfer.answered(3, 0)
    assert transfer.is_doubted
    send(transfer, 4)
    transfer.answered(4, PIECE)
    assert not transfer.is_doubted


def test_partial_loss_is_not_doubted():
    transfer = new_transfer()
    send(transfer, 1)
    transfer.answered(1, PIECE)
    send(transfer, 2)
    transfer.answered(2, 0)
    assert (transfer.offset, transfer.is_doubted) == (0, False)


def test_single_piece_is_doubted():
    transfer = SnapshotTransfer(metadata(5), PIECE)
    send(transfer, 1)
    transfer.answered(1, 0)
    assert transfer.is_doubted
    transfer.replace(metadata(7), PIECE)
    assert not transfer.is_doubted


def test_earlier_whole_snapshot_counts():
    transfer = new_transfer()
    send(transfer, 1)
    transfer.replace(metadata(7), 3 * SIZE)
    send(transfer, 2)
    assert transfer.answered(1, SIZE) == 5
    assert transfer.offset == 0
    assert transfer.answered(2, 3 * SIZE) == 7


def test_old_requests_are_forgotten():
    transfer = new_transfer()
    for request_id in range(1, MAX_REMEMBERED_CHUNKS + 2):
        send(transfer, request_id)
    assert transfer.answered(1, SIZE) == 0
    assert transfer.answered(2, SIZE) == 5


EVENTS = st.one_of(
    st.tuples(st.just("time"), st.integers(0, 500)),
    st.tuples(st.just("answer"), st.integers(0, 20)),
    st.tuples(st.just("lost all"), st.just(0)),
    st.tuples(st.just("newer"), st.just(0)),
    st.tuples(st.just("link"), st.just(0)),
)


@pytest.mark.long
@given(st.lists(EVENTS, max_size=60))
def test_transfer_always_ends(events):
    """A follower receives pieces, answers late, twice or not at all, and loses its data. Once no
    more messages are lost, it gets the whole snapshot.
    """
    transfer = new_transfer()
    requests = {}
    answers = []
    has = {}
    now = 0

    def send_and_receive():
        index = transfer.snapshot.index
        request_id = len(requests) + 1
        requests[request_id] = (index, transfer.offset)
        send(transfer, request_id, now)
        if transfer.offset == has.get(index, 0):
            has[index] = min(transfer.offset + PIECE, SIZE)
        answers.append((request_id, has.get(index, 0)))

    for event, number in events:
        if transfer.offset < SIZE and transfer.may_send(now):
            send_and_receive()
        match event:
            case "time":
                now += number
            case "answer" if answers:
                request_id, next_offset = answers[number % len(answers)]
                index = transfer.answered(request_id, next_offset)
                assert (index > 0) <= (next_offset == SIZE)
                assert index in (0, requests[request_id][0])
            case "lost all":
                has.clear()
            case "newer":
                transfer.replace(metadata(transfer.snapshot.index + 1), SIZE)
            case "link":
                transfer.restart()
        assert 0 <= transfer.offset <= SIZE
    for _ in range(6):
        if transfer.offset < SIZE:
            now = max(now, transfer.expires_at or 0)
            send_and_receive()
            transfer.answered(*answers[-1])
    assert transfer.offset == SIZE
