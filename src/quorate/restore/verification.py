"""Verifies an archive: replays its whole log, and compares the state with each snapshot."""

from dataclasses import dataclass, field
from itertools import takewhile
from typing import NamedTuple

from quorate.archive.names import ArchivedSnapshot
from quorate.restore.points_in_time import PointInTime
from quorate.restore.reader import ArchiveReader
from quorate.restore.replay import LogPoint, Replay


class Span(NamedTuple):
    """Every point in time from `first` to `last` can be restored."""

    first: LogPoint
    last: LogPoint


@dataclass
class Findings:
    """What an archive holds. `ArchiveReader.damage` has the damaged objects.

    Attributes:
        spans: the restorable ranges in order, separated by gaps.
        end: the state at the end of the last span.
        last_index: the index of the latest entry in any object. If that is after the last span, the
            archive ends with a gap.
    """

    spans: list[Span] = field(default_factory=list)
    end: Replay | None = None
    last_index: int = 0

    @property
    def gaps(self) -> list[tuple[int, int]]:
        """The first and the last index of each range that cannot be restored."""
        ends = [span.last.index for span in self.spans]
        beginnings = [*(span.first.index for span in self.spans[1:]), self.last_index + 1]
        pairs = zip(ends, beginnings, strict=False)
        return [(end + 1, beginning - 1) for end, beginning in pairs if end + 1 < beginning]


def verify_archive(reader: ArchiveReader, *, since: PointInTime | None = None) -> Findings:
    """Reads everything needed to restore any point from `since` on; by default, any point.

    Raises:
        ArchiveError: the archive cannot be read.
    """
    snapshots = reader.archive.snapshots()
    findings = Findings(last_index=snapshots[-1].last if snapshots else 0)
    earlier = (
        [] if since is None else list(takewhile(lambda each: not since.is_before(each), snapshots))
    )
    first = next((each for each in reversed(earlier) if _begin_with(reader, findings, each)), None)
    if first is None:
        _begin_with_first_entry(reader, findings)
    else:
        snapshots = snapshots[snapshots.index(first) + 1 :]
    for snapshot in snapshots:
        _play(reader, findings, until=snapshot.last)
        _verify_snapshot(reader, findings, snapshot)
    _play(reader, findings, until=None)
    return findings


def _begin_with(reader: ArchiveReader, findings: Findings, snapshot: ArchivedSnapshot) -> bool:
    """Begins the first span with a snapshot; returns whether that is intact."""
    _verify_snapshot(reader, findings, snapshot)
    return findings.end is not None


def _begin_with_first_entry(reader: ArchiveReader, findings: Findings) -> None:
    """Begins a span with entry 1, if the archive is as old as its cluster."""
    replay = Replay()
    if reader.archive.has_first_entry():
        reader.play(replay, reader.stretch(after=0, until=1), until=1)
    if replay.index:
        _begin_span(findings, replay)


def _play(reader: ArchiveReader, findings: Findings, *, until: int | None) -> None:
    """Extends the last span."""
    replay = findings.end
    if replay is None:
        return
    stretch = reader.stretch(after=replay.index, until=until)
    reader.play(replay, stretch, until=until)
    findings.last_index = max(findings.last_index, stretch.last)
    findings.spans[-1] = findings.spans[-1]._replace(last=replay.position)


def _verify_snapshot(reader: ArchiveReader, findings: Findings, snapshot: ArchivedSnapshot) -> None:
    """Compares a snapshot with the replayed log, or begins a span with it."""
    loaded, replayed = reader.load(snapshot), findings.end
    if loaded is None:
        return
    if replayed is None or replayed.index + 1 < loaded.index:
        _begin_span(findings, loaded)
        return
    if replayed.index == loaded.index and replayed.state.digest() != loaded.state.digest():
        location = reader.archive.location_of(snapshot)
        reader.note_damage(f"{location} differs from the state that the log before it gives")
    findings.end = loaded  # later points are restored from it
    findings.spans[-1] = findings.spans[-1]._replace(last=loaded.position)


def _begin_span(findings: Findings, replay: Replay) -> None:
    findings.spans.append(Span(replay.position, replay.position))
    findings.end = replay
