"""From level 2 on, the stored replies of all clients together are limited."""

import pytest

from quorate.codec.batch import OpenSession, Submission, SubmissionOutcomes
from quorate.kv.formats.entries import decode_reply
from quorate.kv.machine import KeyValueMachine
from quorate.replica import sessions
from quorate.replica.sessions import SessionTable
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
