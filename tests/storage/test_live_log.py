"""The live log, compared with a model that keeps and encodes every entry."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.codec.log import SegmentHeader, StartRecord, WriteRecord, encode_record
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.snapshot import LogStart
from quorate.storage.frames import encode_frame
from quorate.storage.live_log import LiveLog
from quorate.storage.segments import FORMAT_VERSION


def new_log(start=0, last_index=None):
    last_index = start if last_index is None else last_index
    return LiveLog(SegmentHeader(FORMAT_VERSION, 0, None, LogStart(start, 0), last_index))


def apply(log, record, segment=1):
    log.apply(record, len(encode_record(record)), segment=segment)


def framed_size(record):
    return len(encode_frame(encode_record(record), sequence=1, offset=0))


def size_of(term, voted_for, entries):
    """The newest term and vote, and each live entry in a frame of its own."""
    alone = [WriteRecord(0, None, (entry,)) for entry in entries]
    return framed_size(WriteRecord(term, voted_for, ())) + sum(map(framed_size, alone))


@pytest.mark.long
@given(
    st.integers(0, 2**40),
    st.lists(
        st.tuples(
            st.integers(0, 2**20),
            st.none() | st.integers(1, 2**20),
            st.integers(0, 5),
            st.lists(st.tuples(st.integers(0, 300), st.integers(0, 2)), max_size=4),
            st.sampled_from(["grow"] * 3 + ["all goes", "some stays"]),
            st.integers(0, 5),
        ),
        max_size=20,
    ),
)
def test_the_twin_agrees_after_each_record(start, steps):
    log = new_log(start)
    start = LogStart(start, 0)
    live = []  # pairs of an entry and its segment
    term = 0
    for segment, (more, vote, overwritten, new, kind, moved) in enumerate(steps, start=1):
        last_index = start.index + len(live)
        if kind == "all goes":
            start = LogStart(last_index + 1 + moved, term)
            live.clear()
        elif kind == "some stays" and live:
            gone = live[: moved + 1]
            start = LogStart(gone[-1][0].index, gone[-1][0].term)
            del live[: len(gone)]
        has_moved = start != log.start
        last_index = start.index + len(live)
        if new:
            del live[max(0, len(live) - overwritten) :]
        entries = []
        for length, step in new:
            term += step
            index = start.index + len(live) + len(entries) + 1
            entries.append(Entry(index, term, term * 3, EntryKind.DATA, bytes(length)))
        live += [(entry, segment) for entry in entries]
        term += more
        voted_for = None if vote is None else NodeId(vote)
        record = WriteRecord(term, voted_for, tuple(entries))
        apply(log, StartRecord(start, last_index, record) if has_moved else record, segment)

        assert log.raft_state_bytes == size_of(term, voted_for, [entry for entry, _ in live])
        assert log.header() == SegmentHeader(
            FORMAT_VERSION, term, voted_for, start, start.index + len(live)
        )
        assert log.first_segment == (live[0][1] if live else None)
        assert log.term_at(start.index) == start.term
        assert [log.term_at(entry.index) for entry, _ in live] == [entry.term for entry, _ in live]
        assert log.term_at(start.index - 1) is None
        assert log.term_at(log.last_index + 1) is None


def test_entries_in_removed_segments_have_no_size():
    log = new_log(10, last_index=13)
    assert log.last_index == 13
    assert log.term_at(12) is None
    entry = Entry(13, 1, 0, EntryKind.DATA, b"data")
    record = WriteRecord(1, None, (entry,))
    apply(log, record)
    apply(log, StartRecord(LogStart(12, 1), 13, WriteRecord(1, None, ())))
    assert log.raft_state_bytes == size_of(1, None, [entry])


def test_an_empty_log_has_a_term_and_a_vote():
    assert new_log().raft_state_bytes == size_of(0, None, [])
