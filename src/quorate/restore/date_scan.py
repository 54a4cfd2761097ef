"""Feeds a `DateSearch` the parts of an archive that it needs, without replaying them.

A *segment* is the log between two snapshots. Without a correction its Unix times only grow, so the
names of its snapshots show whether it contains the target. Each snapshot names the last correction
before it, so all corrections are found with few reads.
"""

from bisect import bisect_left

from quorate.archive.errors import DamageError
from quorate.archive.names import ArchivedSnapshot
from quorate.archive.snapshot_heads import snapshot_head
from quorate.replica.records import SectionHead
from quorate.restore.date_search import START, DateSearch
from quorate.restore.reader import ArchiveReader


class _UnreadableError(Exception):
    def __init__(self, snapshot: ArchivedSnapshot) -> None:
        self.snapshot = snapshot


def search_archive(reader: ArchiveReader, date_ms: int) -> DateSearch:
    """Returns a search that is ready to conclude."""
    snapshots = reader.archive.snapshots()
    while True:
        try:
            return _Scan(reader, snapshots).search(date_ms)
        except _UnreadableError as error:  # the segments on both sides of it become one
            snapshots.remove(error.snapshot)


class _Scan:
    """Segment `n` ends with `snapshots[n]`; the last one ends with the archive."""

    def __init__(self, reader: ArchiveReader, snapshots: list[ArchivedSnapshot]) -> None:
        self._reader = reader
        self._snapshots = snapshots
        self._heads = {-1: START}

    def search(self, date_ms: int) -> DateSearch:
        search, snapshots = DateSearch(date_ms), self._snapshots
        segments = self._with_corrections() | {len(snapshots)}
        for number, snapshot in enumerate(snapshots):
            if (snapshots[number - 1].date_ms if number else 0) <= date_ms < snapshot.date_ms:
                segments.add(number)
        for number in sorted(segments):
            if number - 1 not in segments:
                search.begin_with(self._head(number - 1))
            if number < len(snapshots):
                self._add_log(search, until=snapshots[number].last)
                search.add_snapshot(self._head(number))
            else:
                self._add_log(search, until=None)
        return search

    def _with_corrections(self) -> set[int]:
        ends = [snapshot.last for snapshot in self._snapshots]
        segments, number = set(), len(ends)
        while index := self._head(number - 1).date_corrected_index:
            number = min(number - 1, bisect_left(ends, index))
            segments.add(number)
        return segments

    def _head(self, number: int) -> SectionHead:
        if number not in self._heads:
            snapshot = self._snapshots[number]
            try:
                head = snapshot_head(self._reader.archive, snapshot)
            except DamageError as error:
                raise _UnreadableError(snapshot) from error
            if head.last_applied != snapshot.last:
                raise _UnreadableError(snapshot)
            self._heads[number] = head
        return self._heads[number]

    def _add_log(self, search: DateSearch, *, until: int | None) -> None:
        reader = self._reader
        stretch = reader.stretch(after=search.index, until=until)
        last = stretch.reach if until is None else min(stretch.reach, until)
        for contents in reader.read_intact([each for each in stretch.pieces if each.first <= last]):
            reader.on_progress(f"looking for the date at index {search.index}")
            for entry in contents.entries:
                if entry.index == search.index + 1 <= last:
                    search.add_entry(entry, contents.clock_offsets)
