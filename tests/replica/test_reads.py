"""Linearizable reads that wait."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.replica.reads import IndexedReads, ReadsBeforeWrites


def taken(reads, last_applied):
    return [(read.ticket, read.query) for read in reads.take_ready(last_applied)]


# ---------------------------------------------------------------------- with a read index


def test_no_index_without_reads():
    assert IndexedReads[str]().request_index() is None


def test_waiting_reads_share_an_index():
    reads = IndexedReads[str]()
    reads.add(1, "a")
    reads.add(2, "b")
    assert reads.request_index() is not None
    assert reads.request_index() is None
    reads.confirm(7)
    assert taken(reads, 6) == []
    assert taken(reads, 7) == [(1, "a"), (2, "b")]
    assert taken(reads, 7) == []


def test_uncommitted_index_is_replaced_in_a_new_term_without_reordering():
    reads = IndexedReads[str]()
    for ticket, index in ((1, 5), (2, 8), (3, 9)):
        reads.add(ticket, "a")
        reads.request_index()
        reads.confirm(index)
    reads.renew(commit_index=9)
    assert reads.request_index() is None
    reads.renew(commit_index=5)
    assert reads.request_index() is not None
    reads.confirm(6)
    assert taken(reads, 5) == [(1, "a")]
    assert taken(reads, 6) == [(2, "a"), (3, "a")]
    assert not reads.has_reads


def test_later_read_has_the_next_index():
    # The requested index may be older than a write that the later read has to see.
    reads = IndexedReads[str]()
    reads.add(1, "a")
    first = reads.request_index()
    reads.add(2, "b")
    assert reads.request_index() is None
    reads.confirm(7)
    assert taken(reads, 100) == [(1, "a")]
    second = reads.request_index()
    assert second is not None
    assert second != first
    reads.confirm(8)
    assert taken(reads, 100) == [(2, "b")]


def test_reads_keep_their_order():
    reads = IndexedReads[str]()
    for ticket, index in ((5, 10), (3, 10), (4, 12)):
        reads.add(ticket, "q")
        reads.request_index()
        reads.confirm(index)
    assert taken(reads, 10) == [(5, "q"), (3, "q")]
    assert taken(reads, 12) == [(4, "q")]


def test_cancelled_read_is_dropped():
    reads = IndexedReads[str]()
    for ticket in range(1, 7):
        reads.add(ticket, "q")
        if ticket == 2:
            reads.request_index()
            reads.confirm(5)
        if ticket == 4:
            reads.request_index()
    for ticket in (1, 3, 5):
        reads.cancel(ticket)
    reads.cancel(99)
    assert taken(reads, 100) == [(2, "q")]
    reads.confirm(6)
    assert taken(reads, 100) == [(4, "q")]
    reads.request_index()
    reads.confirm(7)
    assert taken(reads, 100) == [(6, "q")]


def test_all_reads_cancelled():
    reads = IndexedReads[str]()
    reads.add(1, "a")
    reads.request_index()
    reads.cancel(1)
    reads.confirm(5)
    assert taken(reads, 5) == []
    assert reads.request_index() is None


class Twin:
    """A simple model: the state of each read."""

    def __init__(self):
        self.reads = {}

    def begin(self):
        if "asked" in self.reads.values() or "arrived" not in self.reads.values():
            return False
        self.reads = {t: "asked" if s == "arrived" else s for t, s in self.reads.items()}
        return True

    def confirmed(self, index):
        self.reads = {t: index if s == "asked" else s for t, s in self.reads.items()}

    def take_ready(self, applied):
        ready = [t for t, s in self.reads.items() if isinstance(s, int) and s <= applied]
        for ticket in ready:
            del self.reads[ticket]
        return [(ticket, f"query {ticket}") for ticket in ready]


@given(seed=st.integers(0, 2**32))
@pytest.mark.long
def test_it_does_what_the_twin_does(seed):
    rng = random.Random(seed)
    reads, twin = IndexedReads[str](), Twin()
    is_asked = False
    index = applied = 0
    for ticket in range(1, 200):
        match rng.randrange(6):
            case 0 | 1:
                reads.add(ticket, f"query {ticket}")
                twin.reads[ticket] = "arrived"
            case 2:
                cancelled = rng.randrange(1, ticket + 1)
                reads.cancel(cancelled)
                twin.reads.pop(cancelled, None)
            case 3 if not is_asked:
                is_asked = reads.request_index() is not None
                assert is_asked == twin.begin()
            case 4 if is_asked:
                index += rng.randrange(3)
                reads.confirm(index)
                twin.confirmed(index)
                is_asked = False
            case 5:
                applied += rng.randrange(3)
                assert taken(reads, applied) == twin.take_ready(applied)


# ---------------------------------------------------------------------- right before a write


def answered(reads, seq, state):
    reads.answer(seq, lambda query: f"{query} in {state}")
    return [(read.ticket, read.result) for read in reads.take_answered()]


def test_reads_before_each_write():
    reads = ReadsBeforeWrites()
    reads.add(1, "a", session=7, seq=2)
    reads.add(2, "b", session=7, seq=2)
    reads.add(3, "c", session=7, seq=4)
    assert reads.has_reads_for(7)
    assert not reads.has_reads_for(8)
    assert answered(reads, 1, "x") == []
    assert answered(reads, 2, "y") == [(1, "a in y"), (2, "b in y")]
    assert answered(reads, 4, "z") == [(3, "c in z")]
    assert not reads.has_reads_for(7)


def test_reads_before_unapplied_writes():
    reads = ReadsBeforeWrites()
    reads.add(1, "a", session=7, seq=2)
    reads.add(2, "b", session=7, seq=3)
    assert answered(reads, 3, "x") == [(2, "b in x")]
    reads.add(3, "c", session=7, seq=4)
    reads.add(4, "d", session=9, seq=1)
    assert not reads.has_reads_for(7)
    assert answered(reads, 1, "y") == [(4, "d in y")]
