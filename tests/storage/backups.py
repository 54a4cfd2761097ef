"""What a backup holds, for tests."""

from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import read
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.storage.backup_reader import read_backup
from quorate.storage.readables import ReadableBytes
from quorate.storage.snapshot_file import read_sections
from quorate.wire.announcement import LEVELS


def state_in(backup):
    """Returns the replicated state in the bytes of a backup."""
    state = ReplicatedState(
        KeyValueMachine(), SessionTable(SessionLimits()), latest_level=LEVELS.highest
    )
    for section in read_sections(read_backup(ReadableBytes(backup), "backup").snapshot, "backup"):
        state.restore(section)
    assert state.is_restored
    return state


def values_in(backup, *keys):
    """Returns the values of string keys in the bytes of a backup."""
    state = state_in(backup)
    return [state.query(read(b"GET", key.encode())) for key in keys]
