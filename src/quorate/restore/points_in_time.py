"""Restores exactly the requested point in time, or raises an error that names the nearest ones."""

from dataclasses import dataclass

from quorate.archive.errors import NoSuchPointInTimeError
from quorate.archive.names import ArchivedSnapshot, format_date
from quorate.restore.date_scan import search_archive
from quorate.restore.reader import ArchiveReader
from quorate.restore.replay import LogPoint, Replay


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
        if needed is not None and stretch.reach < needed:  # refused before much is read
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
        reason = f"it ends with {reached}: leave out --at to take that"
    if wanted.index is not None and (wanted.index > last_index or reached.index == 0):
        reason += advice_on_unix_time(wanted.index)
    damage = "".join(f". {text}" for text in reader.damage)
    return NoSuchPointInTimeError(
        f"the archive {reader.archive.location} does not have {wanted}; {reason}{damage}"
    )
