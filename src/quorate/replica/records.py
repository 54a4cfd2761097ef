"""The records of a replica: the sections of its snapshots, and a change of the level."""

from collections.abc import Iterator

import msgspec

from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.calendar import Calendar


class SectionHead(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The header of every section of a snapshot.

    Attributes:
        last_applied: index of the last entry applied.
        last_applied_term: its term.
        time_ms: cluster time of that entry.
        level: the feature level in force. At level 1 neither this field nor the next is stored.
        date_offset_ms: the stored date minus cluster time; see `Calendar`.
        draft: the number of the level's draft. It is not stored for a released level.
        date_shift_ms: see `Calendar`. This field and the next are stored only after a correction.
        date_corrected_index: see `Calendar`.
    """

    last_applied: int
    last_applied_term: int
    time_ms: int
    level: int = 1
    date_offset_ms: int = 0
    draft: int = 0
    date_shift_ms: int = 0
    date_corrected_index: int = 0

    @property
    def calendar(self) -> Calendar:
        return Calendar(self.date_offset_ms, self.date_shift_ms, self.date_corrected_index)


class LevelChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of an entry that sets the level.

    Attributes:
        level: the feature level from this entry on.
        date_ms: the Unix time from which the cluster's date starts. Keys expire by that date.
        draft: the number of the level's draft; `encode_level` stores that of this release.
    """

    level: int
    date_ms: int
    draft: int = 0


class StateSection(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of the replicated state in a snapshot.

    Attributes:
        head: identical in all sections of a snapshot.
        number: the position of the section in the snapshot, starting at 1.
        is_last: whether no section follows.
        sessions: sections of the session table.
        machine: sections of the state machine.
    """

    head: SectionHead
    number: int
    is_last: bool
    sessions: list[bytes]
    machine: list[bytes]


class SnapshotWalk(msgspec.Struct):
    """A snapshot being taken.

    Attributes:
        metadata: the last entry that the snapshot covers, and the members at that entry.
        sections: the sections not taken yet.
        bytes_taken: the size of the sections taken so far.
        is_whole: whether the last part was taken.
    """

    metadata: SnapshotMetadata
    sections: Iterator[bytes]
    bytes_taken: int = 0
    is_whole: bool = False
