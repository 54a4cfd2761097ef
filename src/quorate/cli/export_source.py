"""Where the records of `quorate export` come from. Everything here raises `CommandFailure`."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from quorate.cli.backup_download import download_backup
from quorate.cli.errors import CommandFailure, ExitStatus
from quorate.runtime.access import Access
from quorate.runtime.local_file import open_local_file
from quorate.runtime.system_errors import explained
from quorate.storage.backup_reader import NoBackupError, read_backup
from quorate.storage.disk import Readable
from quorate.storage.errors import CorruptionError, UnsupportedFormatError
from quorate.storage.snapshot_file import read_sections
from quorate.transfer.records import Record, SourceError
from quorate.transfer.snapshot import records_of


@contextlib.contextmanager
def records_of_cluster(
    servers: Sequence[str], access: Access, *, timeout_s: float
) -> Iterator[Iterator[Record]]:
    """Takes a backup into a private file, and gives its records."""
    with contextlib.ExitStack() as stack:
        # The file loses its name once it is open, so that not even a kill leaves it behind.
        with tempfile.TemporaryDirectory(prefix="quorate-export-") as folder:
            path = Path(folder) / "backup.tar"
            download_backup(servers, access, path, timeout_s=timeout_s)
            records = stack.enter_context(_opened(path, "the cluster's backup"))
        yield records


def records_of_backup(path: Path) -> contextlib.AbstractContextManager[Iterator[Record]]:
    """Opens a backup, and gives its records."""
    if str(path) == "-" or (path.exists() and not path.is_file()):
        raise CommandFailure(
            f"--from {path} is not a file: give a file of `quorate backup`", ExitStatus.USAGE
        )
    return _opened(path, str(path))


@contextlib.contextmanager
def _opened(path: Path, location: str) -> Iterator[Iterator[Record]]:
    with contextlib.ExitStack() as stack:
        with _explained_errors(location):
            snapshot = read_backup(stack.enter_context(open_local_file(path)), location).snapshot
        yield _records(snapshot, location)


def _records(snapshot: Readable, location: str) -> Iterator[Record]:
    with _explained_errors(location):
        yield from records_of(read_sections(snapshot, location))


@contextlib.contextmanager
def _explained_errors(location: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise CommandFailure(f"cannot read {location}: {explained(error)}") from error
    except NoBackupError as error:
        raise CommandFailure(str(error)) from error
    except CorruptionError as error:
        raise CommandFailure(
            f"{location} is damaged ({error.reason}): copy it again, or take another backup"
        ) from error
    except UnsupportedFormatError as error:
        raise CommandFailure(
            f"a later release has written {location}: use the `quorate` command of that release"
        ) from error
    except SourceError as error:
        raise CommandFailure(f"{location}: {error}") from error
