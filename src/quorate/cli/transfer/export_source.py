"""Where the records of `quorate export` come from. Errors are a `CommandFailure` or `OSError`."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from quorate.admin.errors import CommandFailure
from quorate.archive.archive import read_head
from quorate.archive.contents import reading
from quorate.cli.backups.download import download_backup
from quorate.cli.backups.sources import (
    BackupSource,
    check_has_keys,
    open_source,
    replay_source,
    warn_of_future_date,
)
from quorate.client.connection.access import Access
from quorate.restore.points_in_time import PointInTime
from quorate.runtime.files.directories import temporary_folder
from quorate.runtime.files.system_errors import cause_of
from quorate.storage.snapshot_file import read_sections
from quorate.transfer.records import Record, SourceError
from quorate.transfer.snapshot import records_of


@contextlib.contextmanager
def records_of_cluster(
    servers: Sequence[str], access: Access, *, beside: Path | None, timeout_s: float
) -> Iterator[Iterator[Record]]:
    """Takes a backup into a private file, and yields its records.

    Args:
        servers: client addresses of nodes.
        access: TLS and the login.
        beside: the file of the export, beside which the backup waits; None for the temporary
            folder.
        timeout_s: how long to wait without progress.
    """
    directory = temporary_folder() if beside is None else beside.resolve().parent
    with contextlib.ExitStack() as stack:
        # The file loses its name once it is open, so that not even a kill leaves it behind.
        with tempfile.TemporaryDirectory(prefix=".quorate-export-", dir=directory) as folder:
            path = Path(folder) / "backup.tar"
            try:
                download_backup(servers, access, path, timeout_s=timeout_s)
            except CommandFailure as failure:
                if not isinstance(cause := failure.__cause__, OSError):
                    raise
                remedy = "give a FILE on another disk" if beside else "set TMPDIR, or give a FILE"
                raise CommandFailure(
                    f"cannot write a temporary copy of the data in {directory}: {cause_of(cause)}. "
                    f"Make room there, or {remedy}"
                ) from cause
            records = stack.enter_context(records_of_source(str(path), None))
        yield records


@contextlib.contextmanager
def records_of_source(source: str, point: PointInTime | None) -> Iterator[Iterator[Record]]:
    """Yields the records of a backup, or of a point in time in an archive or a data directory."""
    with open_source(source) as opened:
        check_has_keys(opened)
        if isinstance(opened, BackupSource) and point is None:
            head = read_head(opened.snapshot, opened.snapshot_location)
            warn_of_future_date(head.time_ms + head.calendar.offset_ms)
            sections = _sections(opened)  # without the whole state in memory
        else:
            sections = replay_source(opened, point).state.snapshot()
        try:
            yield records_of(sections)
        except SourceError as error:
            raise CommandFailure(f"{source}: {error}") from error


def _sections(backup: BackupSource) -> Iterator[bytes]:
    with reading(backup.snapshot_location):
        yield from read_sections(backup.snapshot, backup.snapshot_location)
