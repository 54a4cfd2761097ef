import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.codec.batch import (
    OpenedSession,
    OpenSession,
    Refusal,
    Submission,
    SubmissionOutcomes,
    encode_batch,
)
from quorate.codec.errors import DecodeError
from quorate.kv.formats.entries import OK_REPLY
from quorate.kv.formats.short_writes import Append, Delete, Put
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import read
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits

LIMITS = SessionLimits(window=4, ordered_window=6, client_sessions=2, protected_ms=10, ttl_ms=100)


def new_state():
    return ReplicatedState(KeyValueMachine(max_value_bytes=8), SessionTable(LIMITS))


def entry(index, *operations, time_ms=0, term=1):
    return Entry(index, term, time_ms, EntryKind.DATA, encode_batch(operations))


def no_op(index, *, time_ms=0, term=1):
    return Entry(index, term, time_ms, EntryKind.NO_OP, b"")


def restarted(state):
    """Returns a copy, restored from a snapshot."""
    restored = ReplicatedState(KeyValueMachine(), SessionTable(SessionLimits()))
    for section in state.snapshot():
        restored.restore(section)
    assert restored.is_restored
    return restored


def writes(session, *commands, seq=1, acked=0):
    return Submission(
        session, acked, seq, tuple(msgspec.msgpack.encode(command) for command in commands)
    )


def test_new_state():
    state = new_state()
    assert (state.last_applied, state.time_ms) == (0, 0)


def test_operations_in_order():
    state = new_state()
    assert state.apply(
        entry(1, OpenSession(), writes(1, Put(b"k", b"a"), Append(b"k", b"b")), writes(1, seq=3))
    ) == (
        OpenedSession(1),
        SubmissionOutcomes((OK_REPLY, msgspec.msgpack.encode(2))),
        SubmissionOutcomes(()),
    )
    assert state.query(read(b"GET", b"k")) == b"ab"


def test_write_in_two_entries():
    state = new_state()
    append = writes(1, Append(b"k", b"a"))
    state.apply(entry(1, OpenSession()))
    first = state.apply(entry(2, append))
    assert state.apply(entry(3, append)) == first
    assert state.query(read(b"GET", b"k")) == b"a"


def test_repeated_failure():
    state = new_state()
    append = writes(1, Append(b"k", b"123456789"))
    state.apply(entry(1, OpenSession()))
    failure = state.apply(entry(2, append))
    state.apply(entry(3, writes(1, Put(b"k", b""), seq=2)))
    assert state.apply(entry(4, append)) == failure
    assert state.query(read(b"GET", b"k")) == b""


def test_index_and_time_advance():
    state = new_state()
    assert state.apply(no_op(1, term=3, time_ms=50)) == ()
    assert (state.last_applied, state.time_ms) == (1, 50)
    state.apply(entry(2, OpenSession(), term=4, time_ms=60))
    assert (state.last_applied, state.time_ms) == (2, 60)


def test_term_is_part_of_the_state():
    state, other = new_state(), new_state()
    state.apply(no_op(1, term=3))
    other.apply(no_op(1, term=4))
    assert state.digest() != other.digest()


def test_sessions_expire_first():
    state = new_state()
    state.apply(entry(1, OpenSession()))
    results = state.apply(entry(2, writes(1, Put(b"k", b"a")), time_ms=101))
    assert results == (SubmissionOutcomes((Refusal.SESSION_EXPIRED,)),)
    assert state.query(read(b"GET", b"k")) is None


def test_a_no_op_lets_sessions_expire():
    state = new_state()
    state.apply(entry(1, OpenSession()))
    before = len(next(state.snapshot()))
    state.apply(no_op(2, time_ms=101))
    assert len(next(state.snapshot())) < before


def test_entry_out_of_turn_is_asserted():
    state = new_state()
    with pytest.raises(AssertionError, match="one after the other"):
        state.apply(no_op(2))
    state.apply(no_op(1))
    with pytest.raises(AssertionError, match="one after the other"):
        state.apply(no_op(1))


def test_time_going_back_is_asserted():
    state = new_state()
    state.apply(no_op(1, time_ms=5))
    with pytest.raises(AssertionError, match="never goes back"):
        state.apply(no_op(2, time_ms=4))


def test_entry_without_batch_is_asserted():
    state = new_state()
    with pytest.raises(AssertionError, match="entry 1 is committed but no batch"):
        state.apply(Entry(1, 1, 0, EntryKind.DATA, b"garbage"))


def test_a_snapshot_holds_everything():
    state = new_state()
    state.apply(entry(1, OpenSession(), term=2, time_ms=7))
    state.apply(entry(2, writes(1, Put(b"k", b"a")), term=2, time_ms=8))
    restored = restarted(state)
    assert (restored.last_applied, restored.time_ms) == (2, 8)
    assert restored.query(read(b"GET", b"k")) == b"a"
    assert list(restored.snapshot()) == list(state.snapshot())
    assert restored.digest() == state.digest()


def test_small_state_is_one_section():
    state = new_state()
    state.apply(entry(1, OpenSession(), term=2, time_ms=7_000))
    state.apply(entry(2, writes(1, Put(b"key", b"12345678")), term=2, time_ms=8_000))
    (section,) = state.snapshot()
    assert len(section) < 100


def test_invalid_section_is_refused():
    (section,) = new_state().snapshot()
    for length in range(len(section)):
        with pytest.raises(DecodeError):
            new_state().restore(section[:length])


def large_state():
    """Returns a state whose table takes three sections."""
    state = ReplicatedState(KeyValueMachine(), SessionTable(LIMITS))
    puts = [Put(b"key-%d" % number, bytes(30_000)) for number in range(5)]
    state.apply(
        entry(1, OpenSession(), writes(1, *puts[:4], acked=0), writes(1, *puts[4:], seq=5, acked=4))
    )
    return state


def test_last_section_completes_state():
    state = large_state()
    restored = ReplicatedState(KeyValueMachine(), SessionTable(SessionLimits()))
    assert not restored.is_restored
    *sections, last = state.snapshot()
    assert len(sections) > 1
    for section in sections:
        restored.restore(section)
        assert not restored.is_restored
    restored.restore(last)
    assert restored.is_restored
    assert restored.digest() == state.digest()


def test_later_entries_are_not_in_snapshot():
    state = large_state()
    before = state.digest()
    walk = state.snapshot()
    sections = [next(walk)]
    for index in range(2, 8):
        key = b"key-%d" % (index - 2)
        commands = (Append(key, b"new"), Delete((key,)), Put(b"another", key))
        seq = 3 * index
        state.apply(entry(index, writes(1, *commands, seq=seq, acked=seq - 1), time_ms=index))
    sections += walk
    restored = ReplicatedState(KeyValueMachine(), SessionTable(SessionLimits()))
    for section in sections:
        restored.restore(section)
    assert restored.last_applied == 1
    assert restored.digest() == before
    assert restarted(state).digest() == state.digest() != before


@pytest.mark.parametrize("fetched", [0, 1, 2])
def test_dropped_snapshot_is_over(fetched):
    state = large_state()
    walk = state.snapshot()
    for _ in range(fetched):
        next(walk)
    del walk
    assert restarted(state).digest() == state.digest()


@pytest.mark.interpreted
def test_empty_sections_are_skipped():
    """A machine may return empty sections while it cleans up, also after the last one."""

    class Untidy(KeyValueMachine):
        def snapshot(self):
            yield b""
            yield from super().snapshot()
            yield b""
            yield b""

    state = ReplicatedState(Untidy(), SessionTable(LIMITS))
    *empty, section = state.snapshot()
    assert empty == [b"", b"", b""]
    restored = ReplicatedState(KeyValueMachine(), SessionTable(SessionLimits()))
    restored.restore(section)
    assert restored.is_restored


def test_section_out_of_order_is_refused():
    state = large_state()
    sections = list(state.snapshot())
    state.apply(no_op(2))
    later = list(state.snapshot())
    first, second = sections[:2]
    for wrong in (
        [second],
        [first, first],
        [first, *sections[2:]],
        [first, later[1]],
        [*sections, first],
    ):
        restored = ReplicatedState(KeyValueMachine(), SessionTable(SessionLimits()))
        *good, bad = wrong
        for section in good:
            restored.restore(section)
        with pytest.raises(DecodeError, match="out of place"):
            restored.restore(bad)


def test_any_machine_gets_exactly_once():
    class Counter:
        def __init__(self):
            self.total = 0

        def apply(self, command):
            self.total += len(command)
            return b"%d" % self.total

        def query(self, _):
            return self.total

        def snapshot(self):
            return iter([self.digest()])

        def restore(self, section):
            self.total = int(section)

        def dismantle(self):
            return iter(())

        def digest(self):
            return b"%d" % self.total

    state = ReplicatedState(Counter(), SessionTable(LIMITS))
    state.apply(entry(1, OpenSession()))
    for index in (2, 3):
        result = state.apply(entry(index, Submission(1, 0, 1, (b"abc",))))
        assert result == (SubmissionOutcomes((b"3",)),)
    assert state.query(None) == 3


keys = st.sampled_from([b"a", b"b"])
commands = st.one_of(
    st.builds(Put, keys, st.binary(max_size=9)),
    st.builds(Append, keys, st.binary(max_size=3)),
    st.builds(Delete, st.lists(keys, max_size=2).map(tuple)),
).map(msgspec.msgpack.encode)
submissions = st.builds(
    Submission,
    session=st.integers(1, 6),
    acked=st.integers(0, 5),
    first_seq=st.integers(1, 8),
    commands=st.lists(st.one_of(commands, st.binary(max_size=3)), max_size=4).map(tuple),
    owner=st.integers(0, 1),
)
opens = st.one_of(
    st.just(OpenSession()),
    st.builds(OpenSession, owner=st.just(1), incarnation=st.integers(1, 3)),
)
batches = st.one_of(
    st.just(()),
    st.lists(submissions, max_size=3).map(tuple),
    st.tuples(opens, submissions),
)


@pytest.mark.long
@given(
    entries=st.lists(st.tuples(st.integers(0, 60), batches), max_size=25),
    restarts=st.sets(st.integers(1, 25)),
)
def test_restart_from_snapshot_is_equal(entries, restarts):
    steady, restarting = new_state(), new_state()
    time_ms = 0
    for index, (elapsed_ms, operations) in enumerate(entries, start=1):
        if index in restarts:
            restarting = restarted(restarting)
        time_ms += elapsed_ms
        step = entry(index, *operations, time_ms=time_ms)
        assert restarting.apply(step) == steady.apply(step)
        assert restarting.digest() == steady.digest()
