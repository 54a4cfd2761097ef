"""Restores the state at a point in time from an archive, or verifies the whole archive.

A restore returns exactly the requested point, or raises an error that names the nearest available
points. Verification replays the whole log, and compares the state with each snapshot.
"""

from dataclasses import dataclass, field
from itertools import takewhile
from typing import NamedTuple

from quorate.archive.contents import NoSuchPointInTimeError
from quorate.archive.names import ArchivedSnapshot, format_date
from quorate.restore.date_search import search_archive
from quorate.restore.replay import ArchiveReader, LogPoint, Replay


@dataclass(frozen=True, slots=True, kw_only=True)
class PointInTime:
    """The state after the entry with an index, or the state at a Unix time."""

    index: int | None = None
    date_ms: int | None = None

    def is_before(self, snapshot: ArchivedSnapshot) -> bool:
        if self.date_ms is not None:
            return self.date_ms < snapshot.date_ms
        return self.index is not None and self.index < snapshot.last

    def __str__(self) -> str:
        if self.index is not None:
            return f"index {self.index}"
        return "its latest moment" if self.date_ms is None else format_date(self.date_ms)


LATEST = PointInTime()
"""The state after the last entry in the archive."""


def replay_to_point_in_time(
    reader: ArchiveReader, point: PointInTime, *, clock_ms: int | None = None
) -> Replay:
    """Returns the state at a point in time. `reader.damage` lists the damage that was bypassed.

    `clock_ms`, this machine's clock, helps to tell whether the times in the archive were right.

    Raises:
        NoSuchPointInTimeError: the point is outside the archive, in a gap, or after damage; or it
            is a time that does not identify exactly one state.
        ArchiveError: the archive cannot be read.
    """
    if point.date_ms is None:
        return _replay(reader, point)
    source = f"the archive {reader.archive.location}"
    found = search_archive(reader, point.date_ms).conclude(source, clock_ms=clock_ms)
    replay = _replay(reader, point if found.index is None else PointInTime(index=found.index))
    replay.remarks = found.remarks
    return replay


def _replay(reader: ArchiveReader, point: PointInTime) -> Replay:
    snapshots = reader.archive.snapshots()
    following = next(filter(point.is_before, snapshots), None)
    earlier = snapshots if following is None else snapshots[: snapshots.index(following)]
    until = following.last if point.index is None and following is not None else point.index
    while True:
        snapshot = earlier[-1] if earlier else None
        stretch = reader.stretch(after=0 if snapshot is None else snapshot.last, until=until)
        last = max(stretch.last, snapshots[-1].last if snapshots else 0)
        needed = last if point == LATEST else point.index
        if needed is not None and stretch.reach < needed:  # fail before reading much data
            raise _refusal(reader, point, LogPoint(stretch.reach), following, last)
        replay = Replay() if snapshot is None else reader.load(snapshot)
        if replay is not None:
            break
        earlier = earlier[:-1]
    is_reached = reader.play(replay, stretch, until=needed or until, until_ms=point.date_ms)
    # Without a later entry, the archive cannot prove that nothing happened up to the requested
    # time.
    if replay.index == 0 or not (is_reached or replay.date_ms == point.date_ms):
        raise _refusal(reader, point, replay.position, following, last)
    return replay


def advice_on_unix_time(index: int) -> str:
    """Returns advice to append to an error if the index looks like a time; else nothing."""
    match len(str(index)):
        case 8 | 12 | 14 if str(index).startswith("20"):
            return ". A number is an index; write a time as in '2026-12-25 14:03:07'"
        case 10:
            return f". A number is an index; write seconds since 1970 as @{index}"
        case 13:
            seconds = f"{index // 1000}.{index % 1000:03d}"
            return f". A number is an index; write milliseconds since 1970 as @{seconds}"
        case _:
            return ""


def _refusal(
    reader: ArchiveReader,
    wanted: PointInTime,
    reached: LogPoint,
    following: ArchivedSnapshot | None,
    last_index: int,
) -> NoSuchPointInTimeError:
    if reached.index == 0:
        reason = "`quorate verify` shows the moments that it has"
    elif following is not None:
        after = LogPoint(following.last, following.date_ms)
        reason = f"the nearest moments are {reached} and {after}: give one of them as --at"
    elif last_index > reached.index:
        reason = f"nothing after {reached} can be restored: give --at {reached.index}"
    else:
        reason = f"it ends with {reached}: leave out --at to use that point"
    if wanted.index is not None and (wanted.index > last_index or reached.index == 0):
        reason += advice_on_unix_time(wanted.index)
    damage = "".join(f". {text}" for text in reader.damage)
    return NoSuchPointInTimeError(
        f"the archive {reader.archive.location} does not have {wanted}; {reason}{damage}"
    )


# ---------------------------------------------------------------------- verification


class Span(NamedTuple):
    """Every point in time from `first` to `last` can be restored."""

    first: LogPoint
    last: LogPoint


@dataclass
class VerificationResult:
    """The result of verifying an archive. Damaged objects are listed in `ArchiveReader.damage`."""

    spans: list[Span] = field(default_factory=list)
    """The restorable ranges in order, separated by gaps."""
    end: Replay | None = None
    """The state at the end of the last span."""
    last_index: int = 0
    """The latest index in any object. If it is past the last span, the archive ends with a gap."""

    @property
    def gaps(self) -> list[tuple[int, int]]:
        """The first and the last index of each range that cannot be restored."""
        ends = [span.last.index for span in self.spans]
        beginnings = [*(span.first.index for span in self.spans[1:]), self.last_index + 1]
        pairs = zip(ends, beginnings, strict=False)
        return [(end + 1, beginning - 1) for end, beginning in pairs if end + 1 < beginning]


def verify_archive(
    reader: ArchiveReader, *, since: PointInTime | None = None
) -> VerificationResult:
    """Reads everything needed to restore any point from `since` on; by default, any point.

    Raises:
        ArchiveError: the archive cannot be read.
    """
    return _Verification(reader).run(since)


class _Verification:
    def __init__(self, reader: ArchiveReader) -> None:
        self._reader = reader
        self._result = VerificationResult()

    def run(self, since: PointInTime | None) -> VerificationResult:
        snapshots = self._reader.archive.snapshots()
        self._result.last_index = snapshots[-1].last if snapshots else 0
        for snapshot in self._begin(snapshots, since):
            self._play(until=snapshot.last)
            self._verify_snapshot(snapshot)
        self._play(until=None)
        return self._result

    def _begin(
        self, snapshots: list[ArchivedSnapshot], since: PointInTime | None
    ) -> list[ArchivedSnapshot]:
        """Starts at the last intact snapshot up to `since`, or entry 1. Returns later snapshots."""
        if since is not None:
            for first in reversed([*takewhile(lambda each: not since.is_before(each), snapshots)]):
                self._verify_snapshot(first)
                if self._result.end is not None:
                    return snapshots[snapshots.index(first) + 1 :]
        reader, replay = self._reader, Replay()
        if reader.archive.has_first_entry():
            reader.play(replay, reader.stretch(after=0, until=1), until=1)
        if replay.index:
            self._begin_span(replay)
        return snapshots

    def _play(self, *, until: int | None) -> None:
        replay = self._result.end
        if replay is not None:
            stretch = self._reader.stretch(after=replay.index, until=until)
            self._reader.play(replay, stretch, until=until)
            self._result.last_index = max(self._result.last_index, stretch.last)
            self._extend_span(replay)

    def _verify_snapshot(self, snapshot: ArchivedSnapshot) -> None:
        """Compares a snapshot with the replayed log, or begins a span with it."""
        reader = self._reader
        loaded, replayed = reader.load(snapshot), self._result.end
        if loaded is None:
            return
        if replayed is None or replayed.index + 1 < loaded.index:
            self._begin_span(loaded)
            return
        if replayed.index == loaded.index and replayed.state.digest() != loaded.state.digest():
            location = reader.archive.location_of(snapshot)
            reader.note_damage(f"{location} differs from the state that the log before it gives")
        self._extend_span(loaded)  # later points are restored from it

    def _begin_span(self, replay: Replay) -> None:
        self._result.spans.append(Span(replay.position, replay.position))
        self._result.end = replay

    def _extend_span(self, replay: Replay) -> None:
        self._result.spans[-1] = self._result.spans[-1]._replace(last=replay.position)
        self._result.end = replay
