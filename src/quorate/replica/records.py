"""The date and the level of a cluster, and the records in which log and snapshots hold them.

A date is a Unix time in milliseconds, derived from cluster time. There are two. Keys expire by the
*stored date*, and their deadlines are expressed in it. It never goes back, so values that must
always increase can be derived from it. The *shown date* is the one that clients send and receive.
The two are equal until an operator corrects the date.

A correction changes only the difference between them. It thus shifts all deadlines at once without
rewriting any: times to live are unchanged, an expired key stays expired, and a snapshot in progress
stays valid.
"""

from typing import NamedTuple

import msgspec

from quorate.raft.entry import Entry


class Calendar(NamedTuple):
    """The dates of a cluster, as of one entry."""

    stored_offset_ms: int = 0
    """The stored date minus cluster time. It only grows."""
    shift_ms: int = 0
    """The shown date minus the stored one."""
    corrected_index: int = 0
    """The index of the last entry that corrected the date; 0 if none did."""

    @property
    def offset_ms(self) -> int:
        """The shown date minus cluster time."""
        return self.stored_offset_ms + self.shift_ms

    def caught_up(self, entry: Entry, date_ms: int) -> "Calendar":
        """Advances both dates after an outage, so that keys expire. They never go back."""
        behind_ms = date_ms - entry.time_ms - self.offset_ms
        if not date_ms or behind_ms <= 0:
            return self
        return self._replace(stored_offset_ms=self.stored_offset_ms + behind_ms)

    def corrected(self, entry: Entry, date_ms: int) -> "Calendar":
        """Sets the shown date as of an entry, and leaves the stored date unchanged."""
        shift_ms = date_ms - entry.time_ms - self.stored_offset_ms
        return Calendar(self.stored_offset_ms, shift_ms, entry.index)


class LevelChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The data of an entry that sets the level."""

    level: int
    date_ms: int
    """The Unix time from which the cluster's date starts. Keys expire by that date."""
    draft: int = 0
    """The number of the level's draft; `encode_level` stores that of this release."""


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
