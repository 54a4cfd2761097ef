"""A session is full of replies to later writes, which its client cannot acknowledge yet."""

import pytest

from quorate.codec.batch import OpenSession, Refusal, Submission, encode_batch
from quorate.kv.formats.short_writes import encode_command
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits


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
