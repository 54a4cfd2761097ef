"""The cluster's Unix time and feature level, and their records in the log and in snapshots.

The cluster's Unix time (`date` in identifiers) is in milliseconds, and is derived from the
monotonic cluster time. It has two variants. The *stored* Unix time is used for key deadlines and
expiry. It never goes backwards, so values that must always increase can be derived from it. The
*shown* Unix time is what clients send and receive. The two are equal until an operator corrects the
time.

A correction changes only the difference between the two. It thus shifts all deadlines at once
without rewriting any: times to live are unchanged, an expired key stays expired, and a snapshot in
progress stays valid.
"""

from typing import NamedTuple

import msgspec

from quorate.raft.entry import Entry


class Calendar(NamedTuple):
    """The offsets that give the stored and shown Unix times, as of one entry."""

    stored_offset_ms: int = 0
    """The stored Unix time minus cluster time. It never decreases."""
    shift_ms: int = 0
    """The shown Unix time minus the stored Unix time."""
    corrected_index: int = 0
    """The index of the last entry that corrected the Unix time; 0 if none did."""

    @property
    def offset_ms(self) -> int:
        """The shown Unix time minus cluster time."""
        return self.stored_offset_ms + self.shift_ms

    def caught_up(self, entry: Entry, date_ms: int) -> Calendar:
        """Advances both Unix times after an outage, so that keys expire. Never moves them back."""
        behind_ms = date_ms - entry.time_ms - self.offset_ms
        if not date_ms or behind_ms <= 0:
            return self
        return self._replace(stored_offset_ms=self.stored_offset_ms + behind_ms)

    def corrected(self, entry: Entry, date_ms: int) -> Calendar:
        """Sets the shown Unix time as of an entry, and leaves the stored time unchanged."""
        shift_ms = date_ms - entry.time_ms - self.stored_offset_ms
        return Calendar(self.stored_offset_ms, shift_ms, entry.index)


class LevelChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of an entry that sets the level."""

    level: int
    date_ms: int
    """The starting value for the cluster's Unix time, which decides when keys expire."""
    draft: int = 0
    """The level's draft number. `encode_level` always stores this release's number."""


class SectionHead(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The header of every section of a snapshot."""

    last_applied: int
    last_applied_term: int
    time_ms: int
    """The cluster time of the last entry applied."""
    level: int = 1
    """The feature level in force. At level 1 neither this field nor the next is stored."""
    date_offset_ms: int = 0
    draft: int = 0
    """The number of the level's draft. It is not stored for a released level."""
    date_shift_ms: int = 0
    """This field and the next are stored only after a correction, or with a preference."""
    date_corrected_index: int = 0
    preference: bytes = b""
    """See `ReplicatedState.preference`. It is not stored if it is empty."""

    @property
    def calendar(self) -> Calendar:
        return Calendar(self.date_offset_ms, self.date_shift_ms, self.date_corrected_index)


class StateSection(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of the replicated state in a snapshot."""

    head: SectionHead
    """Identical in all sections of a snapshot."""
    number: int
    """The position of the section in the snapshot, starting at 1."""
    is_last: bool
    sessions: list[bytes]
    machine: list[bytes]


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(StateSection)
