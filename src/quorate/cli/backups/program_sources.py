"""`verify` and `restore` for the data of embedded nodes, without the program that wrote it."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.backups.sources import BackupSource, Source, doubts_about_log, machine_of_source
from quorate.cli.common.formatting import format_bytes
from quorate.cli.common.progress_line import print_warning
from quorate.protocol.levels import Since
from quorate.raft.snapshot import LogStart
from quorate.restore.new_cluster import check_sections
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.restore.replay import LogPoint
from quorate.storage.disk import Readable
from quorate.storage.identity import Identity
from quorate.storage.snapshots import snapshot_name


@dataclass(frozen=True, slots=True)
class ProgramState:
    """The checked files of a backup or of a stopped node.

    Attributes:
        identity: the identity of the node that wrote them.
        files: the snapshot and the segments of the log, by name.
        position: the last entry.
        level: the feature level at that entry.
    """

    identity: Identity
    files: dict[str, Readable]
    position: LogPoint
    level: int

    def describe(self) -> str:
        size = format_bytes(sum(file.size for file in self.files.values()))
        return (
            f"data: the state of {self.identity.machine_name} at level {self.level}, in files "
            f"of {size}. Their checksums are right; only its program can read it"
        )


@contextlib.contextmanager
def open_program_state(source: Source, point: PointInTime | None) -> Iterator[ProgramState]:
    """Checks a source for which `machine_of_source` is not empty, and opens its files."""
    if point is not None:
        raise CommandFailure(
            f"this is the state of {machine_of_source(source)}, and only its program could execute "
            "the log up to a point in time: leave out --at",
            ExitStatus.USAGE,
        )
    if isinstance(source, BackupSource):
        head = check_sections(source.snapshot, source.snapshot_location)
        name = snapshot_name(LogStart(head.last_applied, head.last_applied_term))
        position = _position(head.last_applied, head.level, head.time_ms + head.calendar.offset_ms)
        yield ProgramState(source.identity, {name: source.snapshot}, position, head.level)
        return
    assert isinstance(source, NodeData), "an embedded node writes no archive"
    for text in doubts_about_log(source, source.last_index):
        print_warning(text)
    level, date_ms = source.level_and_date()
    with source.open_files() as files:
        position = _position(source.last_index, level, date_ms)
        yield ProgramState(source.identity, files, position, level)


def _position(index: int, level: int, date_ms: int) -> LogPoint:
    return LogPoint(index, date_ms if level >= Since.DATES else None)
