"""Finds the log entry for a Unix time, for point-in-time recovery.

The times in the log may have been wrong, may have jumped, or may have been corrected. To detect
this, the search compares *offsets*: Unix time minus cluster time. With correct clocks the offset
never decreases, because cluster time can pause but cannot run fast. If the cluster's offset at some
entry exceeds the offset of any later clock reading, the cluster's Unix time was therefore ahead at
that entry.

In an archive, a *segment* is the log between two snapshots. The search reads only some segments,
and replays none. Without a correction, Unix time only increases within a segment, so the snapshot
names show whether the segment contains the target. Each snapshot records the last correction before
it, so a few reads find all corrections.
"""

from bisect import bisect_left
from dataclasses import dataclass
from typing import NamedTuple

from quorate.archive.contents import ClockOffsets, DamageError, NoSuchPointInTimeError
from quorate.archive.names import ArchivedSnapshot, format_date
from quorate.node.findings.date import TOLERANCE_MS, describe_difference
from quorate.protocol.levels import Since
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.records import Calendar, SectionHead
from quorate.replica.replicated_state import calendar_after, decode_level
from quorate.restore.replay import ArchiveReader, LogPoint

_START = SectionHead(last_applied=0, last_applied_term=0, time_ms=0)
"""Stands for the state before the first entry."""


@dataclass(frozen=True, slots=True)
class _Point:
    """An entry, with the offset of the archiving node's clock if that is known."""

    index: int
    time_ms: int
    calendar: Calendar
    clock_offset_ms: int | None = None

    @property
    def date_ms(self) -> int:
        return self.time_ms + self.calendar.offset_ms

    @property
    def position(self) -> LogPoint:
        return LogPoint(self.index, self.date_ms)


@dataclass(frozen=True, slots=True, order=True)
class _Reading:
    """The offsets of the cluster's Unix time and of a clock, at one index."""

    index: int
    offset_ms: int
    clock_offset_ms: int
    clock: str


class _Crossing(NamedTuple):
    """Two points around the target time. `after` is None for a time at or after the log's end."""

    before: _Point
    after: _Point | None
    is_jump: bool = False

    @property
    def is_whole(self) -> bool:
        """Whether no entry between the two can be missing."""
        return self.after is not None and self.after.index == self.before.index + 1

    def __str__(self) -> str:
        return f"{'at' if self.is_whole else 'after'} {self.before.position}"


@dataclass(frozen=True, slots=True)
class Found:
    """The last entry before the target, and remarks that start with `warning:` or `note:`.

    `index` is None if the log has no such entry, or is at feature level 1 there. A replay up to the
    target time then produces either the right state or the right error.
    """

    index: int | None
    remarks: tuple[str, ...] = ()


def _archiver(point: _Point) -> str:
    return f"the clock of the archiving node at index {point.index}"


class DateSearch:
    """Searches for a Unix time. Feed it the log around that time, all corrections, and the end."""

    def __init__(self, date_ms: int) -> None:
        self.index = 0
        """The index of the last entry that was added."""
        self._date_ms = date_ms
        self._level = 1
        self._last: _Point | None = None
        self._crossings: list[_Crossing] = []
        self._corrections: list[_Reading] = []
        self._last_clocked: _Point | None = None

    def begin_with(self, head: SectionHead) -> None:
        """Skips to a snapshot; the log before it is of no interest."""
        self._last = None
        self.add_snapshot(head)

    def add_snapshot(self, head: SectionHead) -> None:
        """Advances to a snapshot, across a gap if entries are missing."""
        if self._last is None or head.last_applied > self.index:
            self._level = head.level
            self._add(_Point(head.last_applied, head.time_ms, head.calendar))

    def add_entry(self, entry: Entry, clock_offsets: ClockOffsets) -> None:
        """Advances to the entry after `index`."""
        calendar = Calendar() if self._last is None else self._last.calendar
        calendar = calendar_after(calendar, entry, self._level)
        if entry.kind is EntryKind.LEVEL:
            self._level = decode_level(entry.data).level
        self._add(_Point(entry.index, entry.time_ms, calendar, clock_offsets.get(entry.term)))

    def _add(self, after: _Point) -> None:
        self.index = after.index
        if self._level < Since.DATES:
            return
        before, self._last = self._last, after
        if after.clock_offset_ms is not None:
            self._last_clocked = after
        if before is None:
            return
        offset_ms = before.calendar.offset_ms
        if after.calendar.corrected_index != before.calendar.corrected_index:
            clock = f"the clocks until its correction at index {after.calendar.corrected_index}"
            self._corrections.append(
                _Reading(after.index, offset_ms, after.calendar.offset_ms, clock)
            )
        reached_ms = after.time_ms + offset_ms
        if before.date_ms <= self._date_ms < max(reached_ms, after.date_ms):
            is_jump = self._date_ms >= reached_ms and after.date_ms - reached_ms > TOLERANCE_MS
            self._crossings.append(_Crossing(before, after, is_jump))

    def conclude(self, source: str, *, clock_ms: int | None) -> Found:
        """Returns the position of the target time.

        Args:
            source: the name of the log in errors.
            clock_ms: this machine's wall clock; None to ignore it.

        Raises:
            NoSuchPointInTimeError: the time does not identify exactly one state.
        """
        last, crossings = self._last, list(self._crossings)
        if last is None:
            return Found(None)
        if last.date_ms <= self._date_ms <= max(clock_ms or 0, last.date_ms):
            crossings.append(_Crossing(last, None))
        # A jump to a wrong time skips over times that the cluster really reached later.
        real = [each for each in crossings if not (each.is_jump and self._error(each, clock_ms))]
        wanted = format_date(self._date_ms)
        if len(real) > 1:
            raise NoSuchPointInTimeError(
                f"{source} has {wanted} {'twice' if len(real) == 2 else 'several times'}, because "
                f"the cluster's Unix time was set back: {' and '.join(map(str, real))}. Give an "
                "index as --at"
            )
        if not crossings:
            return Found(None)
        crossing = (real or crossings)[-1]
        # One node's clock is not enough evidence to reject the target time.
        if not real and (last.calendar.corrected_index or self._is_in_future(clock_ms)):
            raise NoSuchPointInTimeError(
                f"{source} does not have {wanted}; {_describe_jump(crossing)}, and "
                f"{self._error(crossing, clock_ms)}. For the state before the jump, give --at "
                f"{crossing.before.index}"
            )
        if crossing.is_whole:
            return Found(crossing.before.index, self._remarks(crossing, clock_ms))
        if len(crossings) == 1 and not last.calendar.corrected_index:
            return Found(None)
        if crossing.after is None and last.date_ms == self._date_ms:
            return Found(last.index)
        reason = f"it ends with {last.position}: leave out --at to use that point"
        if crossing.after is not None:
            nearest = f"{crossing.before.position} and {crossing.after.position}"
            reason = f"the nearest moments are {nearest}: give the index of one as --at"
        raise NoSuchPointInTimeError(f"{source} does not have {wanted}; {reason}")

    def _is_in_future(self, clock_ms: int | None) -> bool:
        """Whether the log ends later than this machine's clock shows."""
        last = self._last
        return last is not None and clock_ms is not None and last.date_ms > clock_ms + TOLERANCE_MS

    def _remarks(self, crossing: _Crossing, clock_ms: int | None) -> tuple[str, ...]:
        if error := self._error(crossing, clock_ms):
            return (f"warning: this may not be the state at that time, because {error}",)
        if crossing.is_jump:
            jump = _describe_jump(crossing)
            return (f"note: {jump}, as it does after an outage; this is the state before that",)
        return ()

    def _error(self, crossing: _Crossing, clock_ms: int | None) -> str:
        """Describes how the cluster's time was wrong at a crossing; empty without evidence."""
        before, after, is_jump = crossing
        assert after is not None
        offset_ms = (after if is_jump else before).calendar.offset_ms
        for each in self._readings(after, clock_ms):
            ahead_ms = offset_ms - each.clock_offset_ms
            # If a later reading shows that the cluster was behind, a later outage may be the cause.
            is_behind = ahead_ms < -TOLERANCE_MS and each.offset_ms == offset_ms
            if ahead_ms > TOLERANCE_MS or is_behind:
                return self._describe_error(ahead_ms, each.clock)
        if is_jump and after.calendar.corrected_index == after.index:
            ahead_ms = before.calendar.offset_ms - after.calendar.offset_ms
            return self._describe_error(ahead_ms, "the clocks until that correction")
        if before.clock_offset_ms is not None:
            ahead_ms = before.calendar.offset_ms - before.clock_offset_ms
            if abs(ahead_ms) > TOLERANCE_MS:
                return self._describe_error(ahead_ms, _archiver(before))
        return ""

    def _readings(self, first: _Point, clock_ms: int | None) -> list[_Reading]:
        """Returns the clock readings at or after a point, nearest first."""
        readings = [each for each in self._corrections if each.index >= first.index]
        readings += [
            _Reading(point.index, point.calendar.offset_ms, point.clock_offset_ms, _archiver(point))
            for point in (first, self._last_clocked)
            if point is not None
            and point.clock_offset_ms is not None
            and point.index >= first.index
        ]
        last = self._last
        if last is not None and clock_ms is not None and self._is_in_future(clock_ms):
            offsets_ms = (last.calendar.offset_ms, clock_ms - last.time_ms)
            readings.append(_Reading(last.index + 1, *offsets_ms, "this machine's clock"))
        return sorted(readings)

    def _describe_error(self, ahead_ms: int, clock: str) -> str:
        return (
            f"the cluster's Unix time was {describe_difference(ahead_ms)} {clock}. If that was so "
            f"at the moment, you need about --at {format_date(self._date_ms + ahead_ms)}"
        )


def _describe_jump(crossing: _Crossing) -> str:
    assert crossing.after is not None
    return f"the time jumped from {crossing.before.position} to {crossing.after.position}"


# ---------------------------------------------------------------------- in an archive


class _UnreadableError(Exception):
    def __init__(self, snapshot: ArchivedSnapshot) -> None:
        self.snapshot = snapshot


def search_archive(reader: ArchiveReader, date_ms: int) -> DateSearch:
    """Reads the relevant segments of an archive, and returns a search ready for `conclude`."""
    snapshots = reader.archive.snapshots()
    while True:
        try:
            return _Scan(reader, snapshots).search(date_ms)
        except _UnreadableError as error:  # the segments on both sides of it become one
            snapshots.remove(error.snapshot)


class _Scan:
    """Scans an archive. Segment `n` ends at `snapshots[n]`, and the last at the archive's end."""

    def __init__(self, reader: ArchiveReader, snapshots: list[ArchivedSnapshot]) -> None:
        self._reader = reader
        self._snapshots = snapshots
        self._heads = {-1: _START}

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
                head = self._reader.archive.snapshot_head(snapshot)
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
            reader.on_progress(f"looking for the requested time at index {search.index}")
            for entry in contents.entries:
                if entry.index == search.index + 1 <= last:
                    search.add_entry(entry, contents.clock_offsets)
