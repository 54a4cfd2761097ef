"""Derives the cluster's date, a Unix time in milliseconds, from cluster time.

There are two dates. Keys expire by the *stored date*, and their deadlines are expressed in it. It
never goes back, so values that must always increase can be derived from it. The *shown date* is the
one that clients send and receive. The two are equal until an operator corrects the date.

A correction changes only the difference between them. It thus shifts all deadlines at once without
rewriting any: times to live are unchanged, an expired key stays expired, and a snapshot in progress
stays valid.
"""

from typing import NamedTuple

from quorate.raft.entry import Entry


class Calendar(NamedTuple):
    """The dates of a cluster, as of one entry.

    Attributes:
        stored_offset_ms: the stored date minus cluster time. It only grows.
        shift_ms: the shown date minus the stored one.
        corrected_index: the index of the last entry that corrected the date; 0 if none did.
    """

    stored_offset_ms: int = 0
    shift_ms: int = 0
    corrected_index: int = 0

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
