"""The limits on stored replies: of one session, and from level 2 on of all clients together."""

import sys

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.codec.batch import (
    CLOSING_ACKED,
    OpenedSession,
    OpenSession,
    Refusal,
    Submission,
    SubmissionOutcomes,
    encode_batch,
)
from quorate.kv.formats.entries import decode_reply
from quorate.kv.formats.short_writes import encode_command
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import Entry, EntryKind
from quorate.replica import sessions
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.session import Session
from quorate.replica.sessions import UNUSED_PROTECTED_MS, SessionTable
from quorate.replica.settings import SessionLimits

DROPPED = b"it had a reply"
CLIENTS = 8


@pytest.fixture
def table(monkeypatch):
    """Sessions 1 to 8, each with one stored reply of 100 bytes; there is room for 500."""
    monkeypatch.setattr(sessions, "MAX_REPLY_BYTES", 500)
    table = SessionTable(SessionLimits())
    table.limit_replies(DROPPED)
    for session in range(1, CLIENTS + 1):
        table.open_session(OpenSession(), index=session, time_ms=0)
        assert write(table, session) == b"x" * 100
    return table


def write(table, session, command=b"write"):
    """Returns the outcome of the first write of a session."""
    submission = Submission(session, 0, 1, (command,))
    outcomes = table.submit(submission, time_ms=0, apply=lambda _command: b"x" * 100)
    assert isinstance(outcomes, SubmissionOutcomes)
    return outcomes.outcomes[0]


def copy_of(table):
    copy = SessionTable(SessionLimits())
    copy.limit_replies(DROPPED)
    for section in table.snapshot():
        if section:
            copy.restore(section)
    return copy


def test_oldest_replies_are_dropped(table):
    replies = [write(table, session) for session in range(1, CLIENTS + 1)]
    kept = replies.count(b"x" * 100)
    assert 3 <= kept <= 4
    assert replies == [DROPPED] * (CLIENTS - kept) + [b"x" * 100] * kept


def test_short_replies_can_be_dropped():
    """Else each further write looks for something to drop, among the replies of all sessions."""
    limits = SessionLimits()
    most = limits.client_sessions * limits.window * len(KeyValueMachine().dropped_reply)
    assert most < sessions.MAX_REPLY_BYTES * 7 // 8
    assert decode_reply(KeyValueMachine().dropped_reply).code == "EXECUTED"


def test_dropped_reply_is_of_its_command(table):
    assert write(table, 1, b"another write") != DROPPED


def test_snapshot_has_what_was_there(table):
    before = table.digest()
    walk = table.snapshot()
    for session in range(CLIENTS + 1, 2 * CLIENTS):
        table.open_session(OpenSession(), index=session, time_ms=0)
        write(table, session)
    copy = SessionTable(SessionLimits())
    for section in walk:
        copy.restore(section)
    assert copy.digest() == before


def test_restored_table_drops_the_same(table):
    copy = copy_of(table)
    for each in (table, copy):
        each.open_session(OpenSession(), index=20, time_ms=0)
        write(each, 20)
    assert copy.digest() == table.digest()


def test_idle_sessions_with_many_replies_end_until_there_is_room():
    limits = SessionLimits()
    table = SessionTable(limits)
    for session, (writes, time_ms) in enumerate([(1, 0), (100, 0), (100, 0), (100, 1)], 1):
        table.open_session(OpenSession(), index=session, time_ms=time_ms)
        submission = Submission(session, 0, 1, (b"write",) * writes)
        table.submit(submission, time_ms=time_ms, apply=lambda _command: b"")
    for each in (copy_of(table), table):
        for room_bytes, left in ((70_000, 4), (50_000, 3), (0, 2)):
            each.end_abandoned(limits.protected_ms + 1, room_bytes)
            assert len(each) == left


# ---------------------------------------------------------------------- from level 8 on


def bounded(table):
    table.limit_replies(DROPPED)
    table.bound_memory()
    return table


def opened(count, **limits):
    table = bounded(SessionTable(SessionLimits(**limits)))
    for session in range(1, count + 1):
        table.open_session(OpenSession(), index=session, time_ms=0)
    return table


def submit(table, *fields, time_ms=0, apply=bytes.upper):
    return table.submit(Submission(*fields), time_ms=time_ms, apply=apply).outcomes


def test_short_replies_are_bounded_and_cost_a_modest_client_nothing(monkeypatch):
    """A node of 160 MiB died of the replies that 463 sessions had not acknowledged."""
    monkeypatch.setattr(sessions, "MAX_REPLY_BYTES", 500_000)
    table, window = opened(12), (b"w",) * 1024
    submit(table, 1, 0, 1, (b"job" * 1000,))
    before, walk = table.digest(), table.snapshot()
    for session in range(2, 13):
        assert submit(table, session, 0, 1, window, time_ms=session) == (b"W",) * 1024
        assert table.memory_bytes <= 500_000
    earlier = SessionTable(SessionLimits())
    for section in walk:
        earlier.restore(section)
    assert earlier.digest() == before
    for each in (bounded(copy_of(table)), table):
        assert each.memory_bytes == table.memory_bytes
        repeat = {"time_ms": 20, "apply": pytest.fail}
        assert submit(each, 1, 0, 1, (b"job" * 1000,), **repeat) == (b"JOB" * 1000,)
        assert submit(each, 2, 0, 1, window, **repeat) == (DROPPED,) * 1024


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(-9, 3), st.integers(1, 12), st.sampled_from([b"", b"w"]))))
@example([(0, 9, b"w"), (0, 5, b""), (3, 6, b"w"), (0, 2, b"w"), (0, 6, b""), (9, 1, b"w")])
def test_folding_changes_only_the_replies_to_repetitions(steps):
    table, executed, acked = opened(1, window=12), {}, 0
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(sessions, "MAX_REPLY_BYTES", 0)
        for advance, ahead, command in steps:
            acked += max(0, advance)
            (outcome,) = submit(
                table, 1, acked, acked + ahead, (command,), apply=lambda _: b"x" * 99
            )
            if acked + ahead in executed:
                assert outcome == (
                    DROPPED if executed[acked + ahead] == command else Refusal.MISMATCH
                )
            else:
                assert outcome == b"x" * 99
                executed[acked + ahead] = command
            table = bounded(copy_of(table))
    submit(table, 1, acked + 12, 1, ())
    assert table.memory_bytes == 0


@pytest.mark.parametrize("acked", [1023, 1024])
def test_acknowledged_replies_leave_no_large_dictionary(acked):
    session = Session(1, 0, 0, 0, stored=dict.fromkeys(range(1, 1025), (1, b"")))
    session.acknowledge(acked)
    assert sys.getsizeof(session.stored) < 400


def test_node_session_waits_at_its_share(monkeypatch):
    monkeypatch.setattr(sessions, "MAX_REPLY_BYTES", 4_000)
    table = opened(0)
    table.open_session(OpenSession(owner=7), index=1, time_ms=0)
    assert submit(table, 1, 0, 1, (b"w",) * 5, 7) == (b"W",) * 5
    assert submit(table, 1, 0, 6, (b"w",), 7) == (Refusal.BEYOND_WINDOW,)
    assert submit(table, 1, 5, 6, (b"w",), 7) == (b"W",)


def test_closed_session_makes_room():
    table = opened(1, client_sessions=1)
    submit(table, 1, 0, 1, (b"w",))
    submit(table, 1, CLOSING_ACKED, 1, ())
    assert table.memory_bytes == 0
    assert table.open_session(OpenSession(), index=2, time_ms=0) == OpenedSession(2)


def test_sessions_without_writes_soon_give_way():
    table = opened(3, client_sessions=3)
    submit(table, 1, 0, 1, (b"w",))
    submit(table, 2, 0, 1, ())
    late = UNUSED_PROTECTED_MS + 1
    for each in (bounded(copy_of(table)), table):
        assert each.open_session(OpenSession(), index=4, time_ms=late - 1) != OpenedSession(4)
        assert each.open_session(OpenSession(), index=5, time_ms=late) == OpenedSession(5)
        outcomes = [submit(each, session, 0, 1, (b"w",), time_ms=late)[0] for session in (1, 2, 3)]
        assert outcomes == [b"W", b"W", Refusal.SESSION_EXPIRED]


@pytest.mark.parametrize(("level", "refused"), [(4, [2, 1, 4]), (5, [2, 4])])
def test_the_oldest_write_is_executed_from_level_5_on(level, refused):
    sessions = SessionTable(SessionLimits(reply_bytes=1))
    state = ReplicatedState(KeyValueMachine(), sessions, latest_level=level)
    state.apply(Entry(1, 1, 0, EntryKind.LEVEL, encode_level(LevelChange(level, 1))))
    state.apply(Entry(2, 1, 0, EntryKind.DATA, encode_batch([OpenSession()])))
    for index, seq in enumerate((3, 2, 1, 4), 3):
        write = Submission(2, 0, seq, (encode_command([b"APPEND", b"k", b"x"]),))
        (result,) = state.apply(Entry(index, 1, 0, EntryKind.DATA, encode_batch([write])))
        assert (result.outcomes == (Refusal.BEYOND_WINDOW,)) == (seq in refused)
