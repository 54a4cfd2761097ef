"""The state of a cluster outside of a node: a snapshot is read, and entries are applied to it."""

from dataclasses import dataclass
from typing import Self

from quorate.archive.clock_offset import ClockOffsets, nearest_offset_ms
from quorate.archive.errors import DamageError, reading
from quorate.archive.names import format_date
from quorate.archive.object_store import ArchiveError
from quorate.kv.lua.self_check import LuaDiffersError, check_lua
from quorate.kv.machine import KeyValueMachine
from quorate.kv.query import Query
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.replicated_state import ReplicatedState, check_level, decode_level
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.storage.disk import Readable
from quorate.storage.snapshot_file import read_sections
from quorate.wire.announcement import LEVELS


@dataclass(frozen=True, slots=True)
class LogPoint:
    """An entry's index, and its Unix time if that is known."""

    index: int
    date_ms: int | None = None

    def __str__(self) -> str:
        date = "" if self.date_ms is None else f" ({format_date(self.date_ms)})"
        return f"index {self.index}{date}"


class Replay:
    """The state that every node held at one index; at first, that of a new cluster.

    Attributes:
        state: the replicated state, including the sessions.
        machine: the key/value data of that state.
        sessions: the sessions of that state.
        date_ms: the Unix time of the last entry; None if that is not known.
        remarks: warnings and notes on how well it matches the requested time; see `Found`.
    """

    def __init__(self) -> None:
        try:
            check_lua()
        except LuaDiffersError as error:
            raise ArchiveError(str(error)) from error
        self.machine = KeyValueMachine()
        self.sessions = SessionTable(SessionLimits())
        self.state: ReplicatedState[Query, Reply] = ReplicatedState(
            self.machine, self.sessions, latest_level=LEVELS.highest
        )
        self.date_ms: int | None = None
        self.remarks: tuple[str, ...] = ()

    @classmethod
    def of_snapshot(cls, file: Readable, location: str, *, date_ms: int | None = None) -> Self:
        """Reads a snapshot file, which `location` names in errors.

        Args:
            file: the snapshot.
            location: its name in errors.
            date_ms: the Unix time of its last entry, for level 1.

        Raises:
            DamageError: it is not what was written.
            LaterReleaseError: this release cannot read it.
        """
        replay = cls()
        with reading(location):
            for section in read_sections(file, location):
                replay.state.restore(section)
        if not replay.state.is_restored:
            raise DamageError(f"{location} is damaged: the state in it ends too early")
        replay.date_ms = date_ms if replay.state.level < Since.DATES else replay.state.date_ms
        return replay

    @property
    def index(self) -> int:
        """The index of the last applied entry."""
        return self.state.last_applied

    @property
    def position(self) -> LogPoint:
        return LogPoint(self.index, self.date_ms)

    @property
    def keys(self) -> int:
        """How many keys all databases have."""
        databases = self.machine.figures(is_entry_open=False).databases
        return sum(keys for keys, _, _ in databases)

    def date_of(self, entry: Entry, clock_offsets: ClockOffsets) -> int:
        """Returns the Unix time of the next entry; `clock_offsets` are those of its piece."""
        date_ms = self.state.date_of(entry)
        if date_ms is not None:
            return date_ms
        is_same_term = entry.term == self.state.last_applied_term
        if entry.term not in clock_offsets and is_same_term and self.date_ms is not None:
            return self.date_ms + entry.time_ms - self.state.time_ms  # archived after a restart
        return max(self.date_ms or 0, entry.time_ms + nearest_offset_ms(clock_offsets, entry.term))

    def apply(self, entry: Entry, date_ms: int | None, location: str) -> None:
        """Applies the next entry, which has this Unix time and comes from `location`.

        Raises:
            DamageError: it belongs to another history. Nothing was changed.
            LaterReleaseError: it sets a level or a draft that this release does not know.
            ApplyError: one of its commands has failed.
        """
        if entry.time_ms < self.state.time_ms or entry.term < self.state.last_applied_term:
            raise DamageError(f"{location} does not continue the entries before it")
        if entry.kind is EntryKind.LEVEL:
            change = decode_level(entry.data)
            with reading(location):
                check_level(change.level, change.draft, latest=LEVELS.highest)
        self.state.apply(entry)
        self.date_ms = date_ms
        while self.state.free():
            pass
