"""Tracks metadata about the *live log*: the part of the write-ahead log that is still needed.

`LiveLog` knows where the log begins and ends, its size, its entries' terms, and which segments hold
the entries. It does not store the entries' data. `recovery` applies the records that it reads, and
`wal` applies the records that it writes, so a node has the same numbers before and after a restart.

`raft_state_bytes` counts the newest term and vote, and each live entry as if it had a frame of its
own. Overwritten entries, padding, preallocated space and the grouping of entries into writes do
not affect this count. So a snapshot always lowers the count, and a node can keep it below a bound.
"""

from array import array
from bisect import bisect_left, bisect_right
from typing import Final

from quorate.codec.large import record_size
from quorate.codec.log import SegmentHeader, StartRecord, WriteRecord, encode_record
from quorate.raft.configuration import NodeId
from quorate.raft.snapshot import LogStart
from quorate.storage.frames import HEADER_SIZE
from quorate.storage.segments import FORMAT_VERSION


class LiveLog:
    """The live log after the records applied to it.

    Args:
        header: the header of the first segment. The entries up to its `last_index` were in
            removed segments: they count as zero bytes, and their terms are not known.

    Attributes:
        term: the current term.
        voted_for: the vote in that term.
        start: the entry after which the log begins.
    """

    def __init__(self, header: SegmentHeader) -> None:
        self.term = header.term
        self.voted_for = header.voted_for
        self.start = header.start
        self._empty_record_size = _size_without_entries(header.term, header.voted_for)
        # The cumulative size up to the end of each live entry. It includes `_dropped_size`, the
        # size of the entries that were once live and now lie before the start.
        self._ends = array("q", [0]) * (header.last_index - header.start.index)
        self._dropped_size = 0
        self._terms = _Runs()
        self._segments = _Runs()

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of `start` if there is none."""
        return self.start.index + len(self._ends)

    @property
    def raft_state_bytes(self) -> int:
        """Bytes of the newest term and vote and of all live entries."""
        return HEADER_SIZE + self._empty_record_size + self._end - self._dropped_size

    @property
    def first_segment(self) -> int | None:
        """The segment with the first entry, or None without entries. Older segments are dead."""
        return self._segments.value_at(self.start.index + 1) if self._ends else None

    def header(self) -> SegmentHeader:
        """The header of a segment that begins here."""
        return SegmentHeader(FORMAT_VERSION, self.term, self.voted_for, self.start, self.last_index)

    def term_at(self, index: int) -> int | None:
        """The term of the entry at this index, or of `start`; None if it is not known."""
        if index == self.start.index:
            return self.start.term
        if not self.start.index < index <= self.last_index:
            return None
        return self._terms.value_at(index)

    def last_index_after(self, start: LogStart) -> int:
        """The index of the last entry once the log begins after `start`.

        If the log holds that entry, the later ones stay; if not, all go (Raft, Figure 13, steps 6
        and 7).
        """
        return self.last_index if self.term_at(start.index) == start.term else start.index

    def apply(self, record: WriteRecord | StartRecord, encoded_size: int, *, segment: int) -> None:
        """Applies the next record of the log.

        Args:
            record: a record that is consistent with the earlier ones.
            encoded_size: its size without a frame.
            segment: the number of the segment that holds it.
        """
        if type(record) is StartRecord:
            self._move_start(record)
            record = record.write
            encoded_size = record_size(record)
        if record.term != self.term or record.voted_for != self.voted_for:
            self.term = record.term
            self.voted_for = record.voted_for
            self._empty_record_size = _size_without_entries(record.term, record.voted_for)
        entries = record.entries
        if not entries:
            return
        first_index, first_term = entries[0].index, entries[0].term
        # The entries replace everything from the first one's index on.
        del self._ends[first_index - self.start.index - 1 :]
        self._segments.set_from(first_index, segment)
        self._terms.set_from(first_index, first_term)
        if first_term != entries[-1].term:
            for entry in entries:
                self._terms.set_from(entry.index, entry.term)
        end = self._end
        if len(entries) == 1:  # the common case, which needs no re-encoding
            self._ends.append(end + _FRAMING_SIZE + encoded_size - self._empty_record_size)
            return
        for entry in entries:
            end += HEADER_SIZE + record_size(WriteRecord(0, None, (entry,)))
            self._ends.append(end)

    @property
    def _end(self) -> int:
        return self._ends[-1] if self._ends else self._dropped_size

    def _move_start(self, record: StartRecord) -> None:
        start = record.start
        if record.last_index == start.index:
            del self._ends[:]
            self._dropped_size = 0
        elif start.index > self.start.index:
            count = start.index - self.start.index
            self._dropped_size = self._ends[count - 1]
            del self._ends[:count]
        self.start = start
        self._terms.forget_before(start.index + 1)
        self._segments.forget_before(start.index + 1)


class _Runs:
    """A number for each index, stored as runs of equal numbers.

    Terms and segments never decrease along the log, so there are few runs. The last one has no end.
    """

    def __init__(self) -> None:
        self._firsts: list[int] = []
        self._values: list[int] = []

    def value_at(self, index: int) -> int | None:
        """The number at this index; None if it is before the first one that was set."""
        if self._firsts and self._firsts[-1] <= index:
            return self._values[-1]
        position = bisect_right(self._firsts, index) - 1
        return self._values[position] if position >= 0 else None

    def set_from(self, index: int, value: int) -> None:
        """Sets the number for this index and all later ones."""
        if self._values and self._values[-1] == value and self._firsts[-1] <= index:
            return
        position = bisect_left(self._firsts, index)
        del self._firsts[position:]
        del self._values[position:]
        if not self._values or self._values[-1] != value:
            self._firsts.append(index)
            self._values.append(value)

    def forget_before(self, index: int) -> None:
        """Frees the runs that end before this index."""
        position = bisect_right(self._firsts, index) - 1
        if position > 0:
            del self._firsts[:position]
            del self._values[:position]


def _size_without_entries(term: int, voted_for: NodeId | None) -> int:
    """Bytes of a record without entries; a single entry adds exactly its own bytes."""
    return len(encode_record(WriteRecord(term, voted_for, ())))


_FRAMING_SIZE: Final = HEADER_SIZE + _size_without_entries(0, None)
"""The overhead, in bytes, of an entry that has a frame to itself."""
