"""Unpacks the source of `verify`, `restore` or `export` into a plain backup file or directory.

Pipes, S3 objects, and compressed or packed files are unpacked into a temporary directory. The
source is never modified. If a file is not a valid source, the error says what kind of file it is.
"""

import contextlib
import errno
import io
import os
import stat
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, cast

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.archive.contents import reading
from quorate.archive.names import LABEL
from quorate.cli.backups.buckets import BucketObject
from quorate.runtime.files.data_directory import (
    describe_contents,
    find_below,
    one_of,
    packed_files,
    unpacked_name,
)
from quorate.runtime.files.directories import free_bytes, temporary_directory
from quorate.runtime.files.kinds import FileKind
from quorate.runtime.files.local_file import LocalFile
from quorate.runtime.files.system_errors import explained
from quorate.runtime.files.unpacking import (
    CONTAINERS,
    Unpacked,
    UnpackError,
    members_of,
    unpacked,
)
from quorate.storage.backup_reader import BackupContents, OtherTarError, read_backup
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME
from quorate.storage.readables import ReadingStream

STANDARD_INPUT = "standard input"
_MAX_NESTING = 2
"""How many nested tar or zip files may enclose a backup."""
_MAX_DEPTH = 32
"""How many directory levels in a tar or zip file are searched for the data."""
_SPARED_SHARE = 0.1
"""The disk space to leave free, as a fraction of the bytes unpacked."""
_CHUNK_BYTES = 1024 * 1024


class Unpacker:
    """Unpacks one source, which messages call `name`. Raises `CommandFailure` and `StorageError`.

    `stack` closes the files and removes the temporary ones.
    """

    def __init__(self, name: str, stack: contextlib.ExitStack) -> None:
        self._name = name
        self._stack = stack
        self._directories: list[Path] = []
        self._written_bytes = 0

    def without_temporary_names(self, text: str) -> str:
        """Replaces temporary paths in a message with the name of the source."""
        for directory in self._directories:
            text = text.replace(str(directory), self._name.rstrip("/"))
        return text

    def open_input(self) -> BackupContents | Path:
        if sys.stdin is None or sys.stdin.isatty():
            text = "- is standard input, which has no backup: give one with < or a pipe"
            raise CommandFailure(text, ExitStatus.USAGE)
        return self._open(sys.stdin.buffer)

    def open_file(self, path: Path, nesting: int = 0) -> BackupContents | Path:
        """Returns the backup in a file, or the path of the unpacked data directory or archive."""
        return self._open(self._stack.enter_context(path.open("rb")), nesting)

    def open_object(self, found: BucketObject) -> BackupContents | Path:
        with found.directory.open(found.name) as content:
            return self._open(cast("IO[bytes]", ReadingStream(content)))

    def unpack_directory(self, directory: Path) -> Path:
        """Returns the directory, or a decompressed copy if another tool compressed its files."""
        files = packed_files(directory)
        for archive in find_below(directory, LABEL, depth=1):
            if not (archive / LABEL).exists():  # the oldest file, so it is compressed first
                files += [path for path in archive.rglob("*") if _is_only_packed(path)]
        if not files:
            return directory
        copy = self._new_directory()
        with self._writing():
            for path in filter(Path.is_file, directory.rglob("*")):
                link = copy / path.relative_to(directory)
                link.parent.mkdir(parents=True, exist_ok=True)
                link.symlink_to(path.absolute())
        for path in files:
            self._unpack_part(path, copy / path.relative_to(directory))
        return copy

    def _unpack_part(self, path: Path, link: Path) -> None:
        try:
            with path.open("rb") as file, unpacked(file) as content:
                if not content.compressions:
                    raise CommandFailure(f"{path} is {content.describe()}")
                with self._writing():
                    link.unlink()
                self._save(content.stream, link.with_name(unpacked_name(link.name)))
        except UnpackError as error:
            raise CommandFailure(f"{path} cannot be read: {error}") from error

    def _open(self, file: IO[bytes], nesting: int = 0) -> BackupContents | Path:
        try:
            with unpacked(file) as content:
                if content.kind not in CONTAINERS:
                    raise CommandFailure(self._describe_other(content))
                if content.stream is not file or not _is_regular_file(file):
                    file = self._stack.enter_context(self._temporary_copy(content.stream))
            if content.kind is not FileKind.ZIP:
                with contextlib.suppress(OtherTarError), reading(self._name):
                    return read_backup(LocalFile(file.fileno()), self._name)
            directory = self._extract(content._replace(stream=file))
        except UnpackError as error:
            raise CommandFailure(f"{self._name} cannot be read: {error}") from error
        return self._find_source(directory, nesting)

    def _describe_other(self, content: Unpacked) -> str:
        if content.kind is FileKind.EMPTY:
            return f"{self._name} is empty: copy it again, or take another backup"
        advice = "" if content.kind.advice else ". Give a file of `quorate backup`"
        return f"{self._name} is not a Quorate backup; it is {content.describe()}{advice}"

    def _extract(self, content: Unpacked) -> Path:
        directory = self._new_directory()
        for member in members_of(content):
            if not member.is_metadata:
                self._save(member.stream, directory / member.path)
        return directory

    def _find_source(self, directory: Path, nesting: int) -> BackupContents | Path:
        """Returns the only data directory, archive or backup among unpacked files."""
        found = find_below(directory, IDENTITY_NAME, _MAX_DEPTH) or find_below(
            directory, LABEL, _MAX_DEPTH
        )
        if len(found) == 1:
            return found[0]
        if found:
            raise CommandFailure(
                f"{self._name} holds the files of several backups or nodes: unpack it, and give "
                f"{one_of([each.relative_to(directory) for each in found])}"
            )
        files = sorted(path for path in directory.rglob("*") if path.is_file())
        tars = [path for path in files if is_named_like_backup(path.name)]
        if len(tars) == 1 and nesting < _MAX_NESTING:
            return self.open_file(tars[0], nesting + 1)
        contents = next(filter(None, map(describe_contents, sorted({f.parent for f in files}))), "")
        raise CommandFailure(
            f"{self._name} is not a Quorate backup; it is a tar or zip file without a node's "
            + (f"data, and {contents}" if contents else "data. Give a file of `quorate backup`")
        )

    @contextlib.contextmanager
    def _temporary_copy(self, source: IO[bytes]) -> Iterator[IO[bytes]]:
        with tempfile.TemporaryFile(dir=temporary_directory()) as file:
            self._copy(source, file)
            file.seek(0)
            yield file

    def _new_directory(self) -> Path:
        directory = tempfile.TemporaryDirectory(prefix="quorate-source-", dir=temporary_directory())
        self._directories.append(Path(self._stack.enter_context(directory)))
        return self._directories[-1]

    def _save(self, source: IO[bytes], path: Path) -> None:
        with self._writing():
            path.parent.mkdir(parents=True, exist_ok=True)
            file = path.open("wb")
        with file:
            self._copy(source, file)

    def _copy(self, source: IO[bytes], target: IO[bytes]) -> None:
        while chunk := source.read(_CHUNK_BYTES):
            with self._writing():
                self._check_room(len(chunk))
                rest = memoryview(chunk)
                while rest:  # unbuffered, so that closing the file cannot fail on a full disk
                    rest = rest[os.write(target.fileno(), rest) :]

    def _check_room(self, size: int) -> None:
        """Leaves a share of the free space, because a node may have its log on the same disk."""
        self._written_bytes += size
        free = free_bytes(str(temporary_directory()))
        if free is not None and free - size < self._written_bytes * _SPARED_SHARE:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    @contextlib.contextmanager
    def _writing(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise CommandFailure(
                f"cannot unpack {self._name} in {temporary_directory()}: {explained(error)}. Set "
                "TMPDIR to use another directory"
            ) from error


def is_named_like_backup(name: str) -> bool:
    name = name.lower()
    return name.endswith(".zip") or unpacked_name(name).endswith((".tar", ".tgz"))


def _is_regular_file(file: IO[bytes]) -> bool:
    try:
        return stat.S_ISREG(os.fstat(file.fileno()).st_mode) and file.tell() == 0
    except io.UnsupportedOperation:
        return False


def _is_only_packed(path: Path) -> bool:
    return path.is_file() and not path.with_name(unpacked_name(path.name)).exists()
