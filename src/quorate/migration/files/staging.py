"""Unpacks data files from a tar file, zip file or directory into a temporary directory.

The import needs real files because it reads append-only files twice and in manifest order, which is
not possible with a stream.
"""

import contextlib
import os
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO

from quorate.migration.files.layout import is_manifest, is_part, is_unfinished, plain_name
from quorate.migration.ledger import temporary_files_failed
from quorate.migration.loader import ImportContext
from quorate.migration.reports import ImportFailedError
from quorate.runtime.files.kinds import FileKind
from quorate.runtime.files.unpacking import PackedFile, Unpacked, members_of, unpacked
from quorate.transfer.records import SourceError

MAX_STAGED_FILES = 1000
_CHUNK_BYTES = 1024 * 1024
_DATA_KINDS = {FileKind.RDB, FileKind.AOF, FileKind.EXPORT}
_DATA_SUFFIXES = {".rdb", ".aof", ".jsonl", ".ndjson"}
_NAMED_FILES = 5


class StagingDirectory:
    """A private temporary directory, `root`, which `close` deletes."""

    def __init__(self, context: ImportContext) -> None:
        self._directory = directory = context.temporary_directory()
        self._limit = context.spool_limit
        self._console = context.console
        self._size = 0
        with self._writing():
            self._temporary = tempfile.TemporaryDirectory(prefix="quorate-import-", dir=directory)
        self.root = Path(self._temporary.name)

    def close(self) -> None:
        self._temporary.cleanup()

    def unpack_container(self, content: Unpacked) -> Path:
        """Unpacks a tar or zip file, and returns the file or directory to import."""
        if content.kind is not FileKind.ZIP or content.stream.seekable():
            return self.unpack(members_of(content))
        with self._writing():  # the index of a zip file is at its end
            copy = tempfile.TemporaryFile(dir=self.root)  # noqa: SIM115
        with copy:
            self._copy(content.stream, copy)
            return self.unpack(members_of(content._replace(stream=copy)))

    def unpack(self, files: Iterable[PackedFile]) -> Path:
        """Unpacks the files that may contain data, and returns the file or directory to import.

        Raises:
            SourceError: there is no data, or there is data from several servers.
            UnpackError: a file is damaged.
            ImportFailedError: there is not enough space.
        """
        staged: dict[Path, FileKind] = {}
        example = ""
        for file in files:
            name = file.path
            if file.is_metadata or is_unfinished(name):
                continue
            with unpacked(file.stream) as content:
                plain = plain_name(name) if content.compressions else name
                if not _is_needed(plain, content.kind):
                    if not example or content.kind is not FileKind.TEXT:  # maybe an encrypted dump
                        example = f". Its file {str(name)!r} is {content.describe()}"
                    continue
                if len(staged) == MAX_STAGED_FILES:
                    raise SourceError(
                        f"it has more than {MAX_STAGED_FILES:,} data files: unpack it, and give one"
                    )
                if plain in staged and plain != name:
                    raise _several([plain, name])
                self._write(self.root / plain, content.stream, file.modified_s)
                staged[plain] = content.kind
        data = [name for name, kind in staged.items() if _is_data(name, kind)]
        if not data:
            raise SourceError(f"it has no RDB file, no append-only files and no export{example}")
        return self.root / _choose(data)

    def _write(self, path: Path, stream: IO[bytes], modified_s: float) -> None:
        with self._writing():
            path.parent.mkdir(parents=True, exist_ok=True)
            file = path.open("wb")
        try:
            self._copy(stream, file)
        finally:
            with self._writing():
                file.close()
        with contextlib.suppress(OSError, OverflowError, ValueError):  # the time may be invalid
            os.utime(path, (modified_s, modified_s))  # used to choose between a dump and an AOF

    def _copy(self, stream: IO[bytes], file: IO[bytes]) -> None:
        while data := stream.read(_CHUNK_BYTES):
            self._size += len(data)
            if self._size > self._limit:
                raise ImportFailedError(
                    f"the unpacked files have more than {self._limit:,} bytes: raise --spool-limit"
                )
            with self._writing():
                file.write(data)
                file.flush()
            self._console.show_progress(f"unpacking: {self._size / 2**20:,.1f} MiB")

    @contextlib.contextmanager
    def _writing(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise temporary_files_failed(self._directory, error) from None


def files_at(paths: Iterable[Path], directory: Path) -> Iterator[PackedFile]:
    """Yields files from a directory as if they were members of a tar file."""
    for path in paths:
        with path.open("rb") as file:
            yield PackedFile(str(path.relative_to(directory)), file, path.stat().st_mtime)


def _is_needed(name: Path, kind: FileKind) -> bool:
    if is_manifest(name):
        return kind is FileKind.AOF_MANIFEST or name.stem.endswith(".aof")
    return _is_data(name, kind) or name.name == "nodes.conf"


def _is_data(name: Path, kind: FileKind) -> bool:
    """Whether a file is a data file by content or by name, so that a damaged one is not skipped."""
    return kind in _DATA_KINDS or name.suffix in _DATA_SUFFIXES or is_manifest(name)


def _choose(data: list[Path]) -> Path:
    """Returns the only data file, or the data directory that contains all the files."""
    if len(data) == 1:
        return data[0]
    directory = Path(os.path.commonpath([name.parent for name in data]))
    is_one_directory = all(
        (name.parent == directory and name.suffix in {".rdb", ".aof"})
        or ((is_manifest(name) or is_part(name)) and directory in (name.parent, name.parent.parent))
        for name in data
    )
    wholes = [name for name in data if not is_part(name)]
    kinds = [name.suffix for name in wholes]
    if not is_one_directory or len(kinds) > len(set(kinds)):
        raise _several(wholes or data)
    return directory


def _several(names: list[Path]) -> SourceError:
    listed = ", ".join(map(str, names[:_NAMED_FILES])) + ", ..." * (len(names) > _NAMED_FILES)
    return SourceError(
        f"it has the data of several servers or times ({listed}): unpack it, and give one"
    )
