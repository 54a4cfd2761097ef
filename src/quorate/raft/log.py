"""The log in memory, after the part that a snapshot has replaced (Raft §5.3, §7).

Index and term of the entry before the first one are known, so that the consistency check of
AppendEntries works at the beginning of the log too. The log may keep some entries that the snapshot
covers, for followers that are a little behind. Durability and commitment are handled elsewhere.

"a server always uses the latest configuration in its log, regardless of whether the entry is
committed" (Raft §6). So the log knows the configuration, and a truncation restores the one before.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from operator import attrgetter
from typing import Final

from quorate.defragmentation import Mover
from quorate.raft.configuration import Configuration
from quorate.raft.entry import ENTRY_HEADER_BYTES, NO_DATE, Entry, EntryKind
from quorate.raft.snapshot import LogStart, SnapshotMetadata

_term_of = attrgetter("term")
"""Terms never decrease along the log, so they can be searched by bisection."""

_MOVED_ENTRIES: Final = 128
"""How many entries one step of `move` copies."""

MAX_FREED_ENTRIES: Final = 4096
"""How many removed entries are freed at once, which takes some milliseconds."""
_MAX_FREED_BYTES: Final = 32 * 1024 * 1024
"""Fewer entries are freed at once if their data exceeds this size."""


class RaftLog:
    """Consecutive entries that begin within a snapshot or right after it.

    `start.index <= snapshot.index <= last_index` always holds.

    Args:
        start: the entry after which the log begins.
        snapshot: the newest snapshot.
        entries: consecutive entries, beginning at `start.index + 1`.

    Attributes:
        start: the entry after which the log begins.
        snapshot: the newest snapshot.
        first_index: the index of the first entry that the log holds or will hold.
        last_index: the index of the last entry; without entries, `start.index`.
        configuration: the latest configuration, committed or not.
    """

    def __init__(
        self, start: LogStart, snapshot: SnapshotMetadata, entries: Sequence[Entry] = ()
    ) -> None:
        self.start = start
        self.first_index = start.index + 1
        self.snapshot = snapshot
        self.last_index = start.index
        self.configuration = snapshot.configuration
        self._entries: list[Entry] = []
        # The running total of the entries' sizes, at `start` and after each entry.
        self._totals = array("q", [0])
        self._dropped: list[list[Entry]] = []
        # The configurations of the snapshot and of later entries, each with its index.
        self._configurations = [(snapshot.index, snapshot.configuration)]
        for entry in entries:
            self.append(entry)
        assert start.index <= snapshot.index <= self.last_index
        assert self.term_at(snapshot.index) == snapshot.term

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self._entries[-1].term if self._entries else self.start.term

    @property
    def last_time_ms(self) -> int:
        """The cluster time of the last entry, in milliseconds."""
        return self._entries[-1].time_ms if self._entries else self.snapshot.time_ms

    @property
    def configuration_index(self) -> int:
        """The index of the entry or snapshot that holds the latest configuration."""
        return self._configurations[-1][0]

    @property
    def previous_configuration(self) -> tuple[int, Configuration]:
        """The index and value of the configuration before the latest one."""
        return self._configurations[-2]

    def configuration_at(self, index: int) -> Configuration:
        """Returns the configuration as of an entry at or after the end of the snapshot."""
        assert self.snapshot.index <= index <= self.last_index
        return next(known for at, known in reversed(self._configurations) if at <= index)

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`; None if the log does not know it."""
        position = index - self.first_index
        if 0 <= position < len(self._entries):
            return self._entries[position].term
        return self.start.term if position == -1 else None

    def first_index_of_term_at(self, index: int) -> int:
        """Returns the first index in the log with the same term as the entry at `index`."""
        term = self._entries[index - self.first_index].term
        return self.first_index + bisect_left(self._entries, term, key=_term_of)

    def last_index_of_term(self, term: int) -> int | None:
        """Returns the last index whose entry has this term; None if the log knows none."""
        index = self.start.index + bisect_right(self._entries, term, key=_term_of)
        return index if self.term_at(index) == term else None

    def move(self, mover: Mover) -> Iterator[None]:
        """Defragments the log. Entries that delete data end up in the memory that they freed."""
        while self._dropped:
            self.free_dropped()
            yield
        for index in range(self.first_index, self.last_index + 1):
            if self.first_index <= index <= self.last_index:
                old = self._entries[index - self.first_index]
                mover.keep(old)
                self._entries[index - self.first_index] = Entry(
                    mover.integer(old.index),
                    mover.integer(old.term),
                    mover.integer(old.time_ms),
                    old.kind,
                    mover.string(old.data),
                    old.configuration,
                )
            if index % _MOVED_ENTRIES == 0:
                yield

    @property
    def lacks_date(self) -> bool:
        """Whether the last term began with `NO_DATE`, and no later entry has the Unix time."""
        if self.last_index < self.first_index:
            return False
        first = self.first_index_of_term_at(self.last_index)
        (entry,) = self.slice(first, first)
        if entry.kind is not EntryKind.NO_OP or entry.data != NO_DATE:
            return False
        later = islice(self._entries, first - self.start.index, None)
        return not any(each.kind is EntryKind.NO_OP and each.data for each in later)

    def is_up_to_date(self, *, last_log_index: int, last_log_term: int) -> bool:
        """Whether a candidate's log is at least as up-to-date as this one (Raft §5.4.1)."""
        return (last_log_term, last_log_index) >= (self.last_term, self.last_index)

    def slice(self, first: int, last: int) -> tuple[Entry, ...]:
        """Returns the entries from `first` to `last`, both included."""
        assert first >= self.first_index, "entries before the log's beginning are gone"
        assert last <= self.last_index
        return tuple(self._entries[first - self.first_index : last - self.start.index])

    def slice_bytes(
        self, first: int, max_bytes: int, *, last: int | None = None
    ) -> tuple[Entry, ...]:
        """Returns entries from `first` on, with `max_bytes` at most but at least one entry.

        Args:
            first: the index of the first entry.
            max_bytes: the size limit for all entries with their headers. A single entry may exceed
                it.
            last: the index of the last possible entry; by default the last one in the log.
        """
        last = self.last_index if last is None else last
        assert self.first_index <= first <= last <= self.last_index
        begin = first - self.first_index
        if first == last:
            return (self._entries[begin],)
        end = begin
        size = 0
        while end <= last - self.first_index:
            size += entry_bytes(self._entries[end])
            if size > max_bytes and end > begin:
                break
            end += 1
        return tuple(self._entries[begin:end])

    def has_more_than(self, max_bytes: int, *, first: int, last: int) -> bool:
        """Whether the entries from `first` to `last` exceed `max_bytes`, headers included."""
        return self.size_of(first, last) > max_bytes

    def size_of(self, first: int, last: int) -> int:
        """Returns the size of the entries from `first` to `last`, headers included."""
        assert first >= self.first_index
        if first > last:
            return 0
        return self._totals[last - self.start.index] - self._totals[first - self.first_index]

    def append(self, entry: Entry) -> None:
        """Adds the next entry."""
        assert entry.index == self.last_index + 1, "the log has no gaps"
        assert entry.term >= self.last_term, "terms in the log never decrease"
        self._entries.append(entry)
        self._totals.append(self._totals[-1] + entry_bytes(entry))
        self.last_index += 1
        if entry.configuration is not None and entry.index > self.snapshot.index:
            self._configurations.append((entry.index, entry.configuration))
            self.configuration = entry.configuration

    def truncate_from(self, index: int) -> None:
        """Removes the entry at `index` and all after it."""
        assert self.first_index <= index <= self.last_index
        del self._entries[index - self.first_index :]
        del self._totals[index - self.start.index :]
        self.last_index = index - 1
        assert index > self.snapshot.index, "what a snapshot covers is committed"
        while self.configuration_index >= index:
            self._configurations.pop()
        self.configuration = self._configurations[-1][1]

    def compact(
        self,
        snapshot: SnapshotMetadata,
        *,
        trailing_bytes: int,
        held_after: int = 0,
        max_held_bytes: int = 0,
    ) -> None:
        """Removes entries that a snapshot covers, except the last `trailing_bytes` of them.

        If the log does not hold the snapshot's last entry, the snapshot replaces all entries: "If
        existing log entry has same index and term as snapshot's last included entry, retain log
        entries following it and reply. 7. Discard the entire log" (Raft §7, Figure 13, steps 6 and
        7).

        Args:
            snapshot: a snapshot that is not older than the current one.
            trailing_bytes: the size limit for the covered entries that stay, headers included.
            held_after: the entries after this index stay too, if the log has them all.
            max_held_bytes: `held_after` is ignored if the covered entries that it would keep exceed
                this size.
        """
        assert snapshot.index >= self.snapshot.index, "a snapshot replaces an older one"
        if self.term_at(snapshot.index) == snapshot.term:
            begin = self._trailing_start(snapshot.index, trailing_bytes)
            if self.start.index <= held_after < begin and not self.has_more_than(
                max_held_bytes, first=held_after + 1, last=snapshot.index
            ):
                begin = held_after
            term = self.term_at(begin)
            assert term is not None
            self._drop(begin - self.start.index)
            self.start = LogStart(begin, term)
        else:
            self._drop(len(self._entries))
            self.start = LogStart(snapshot.index, snapshot.term)
            self.last_index = snapshot.index
        self.first_index = self.start.index + 1
        self.snapshot = snapshot
        behind = [known for known in self._configurations if snapshot.index < known[0]]
        self._configurations = [
            (snapshot.index, snapshot.configuration),
            *[known for known in behind if known[0] <= self.last_index],
        ]
        self.configuration = self._configurations[-1][1]

    def free_dropped(self) -> None:
        """Frees some of the removed entries. Freeing a long log at once would take 100 ms."""
        if not self._dropped:
            return
        entries, size = self._dropped[-1], 0
        for _ in range(min(len(entries), MAX_FREED_ENTRIES)):
            size += len(entries.pop().data)
            if size > _MAX_FREED_BYTES:
                break
        if not entries:
            self._dropped.pop()

    def _drop(self, count: int) -> None:
        # Copies the entries that stay, which are usually few.
        dropped, self._entries = self._entries, self._entries[count:]
        del dropped[count:]
        del self._totals[:count]
        self._dropped.append(dropped)
        self.free_dropped()

    def _trailing_start(self, index: int, trailing_bytes: int) -> int:
        total = self._totals[index - self.start.index]
        return self.start.index + bisect_left(self._totals, total - trailing_bytes)


def entry_bytes(entry: Entry) -> int:
    """Returns `Entry.size` faster: a struct's property is never compiled."""
    return ENTRY_HEADER_BYTES + len(entry.data) if entry.configuration is None else entry.size
