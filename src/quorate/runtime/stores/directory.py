"""An `ObjectStore` in a directory, which processes and machines may share, including over NFS.

Each object is a file that is written under a temporary name, fsynced and renamed. Temporary files
go in the object's top-level directory (`one/` for `one/two/three`). That directory has few entries,
so files left by a crash can be found without walking the whole store.

If another machine removes a path that is in use here, NFS reports `ESTALE` instead of `ENOENT`. One
retry resolves the path again, which distinguishes a removed file from a lost share.
"""

import contextlib
import errno
import os
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

from quorate.archive.object_store import ArchiveError, NoSuchObjectError, StoredObject
from quorate.runtime.files.local_file import LocalFile
from quorate.runtime.files.ownership import (
    DATA_DIRECTORY_MODE,
    create_file,
    ensure_directory,
    sync_directory,
)
from quorate.runtime.files.system_errors import explained
from quorate.runtime.stores.objects import is_directory, is_name, pieces_of
from quorate.storage.disk import Readable

ABANDONED_AFTER_S = 3600
"""A temporary file that has not changed for this long is removed. If its writer still runs, that
`put` fails; no object is harmed."""

_PIECE_BYTES = 1024 * 1024
_MAX_UNSYNCED_PIECES = 16
"""Limits the work of one fsync, which would delay a node's log on the same disk."""
_MAX_ATTEMPTS = 100
"""How many times `put` tries to recreate a directory that a concurrent `remove` has deleted."""
_TEMPORARY = ".partial-"


class DirectoryStore:
    """An `ObjectStore` under a root directory, which the first `put` creates."""

    def __init__(self, root: Path) -> None:
        self._root = root.absolute()
        self._next_sweep_s: dict[Path, float] = {}

    def location(self, name: str) -> str:
        return str(self._root / name)

    def directories(self) -> list[str]:
        names = [name for name in self._entries("", "") if name.endswith("/")]
        return sorted(name[:-1] for name in names if self._may_have_objects(name))

    def objects(self, directory: str, *, after: str = "") -> Iterator[StoredObject]:
        assert is_directory(directory), directory
        for name in self._entries(directory, after):
            if name.endswith("/"):
                if name > after or after.startswith(name):
                    yield from self.objects(name, after=after)
            elif name > after and (size := self._size_of(name)) is not None:
                yield StoredObject(name, size)

    def put(self, name: str, content: Readable) -> None:
        path = self._path_of(name)
        top = self._root / name.partition("/")[0] if "/" in name else self._root
        # The name is random, because process ids are not unique across machines and containers.
        temporary = top / f"{_TEMPORARY}{secrets.token_hex(16)}"
        create = partial(create_file, flags=os.O_WRONLY)
        with _translated("write", path):
            descriptor = _again_if_stale(partial(_in_directory, create), temporary)
        try:
            try:
                self._sweep_if_due(top, descriptor)
                _write(descriptor, content, path)
            finally:
                with _translated("write", path):
                    os.close(descriptor)
            with _translated("write", path):
                _again_if_stale(partial(_in_directory, temporary.replace), path)
                # Fsync every level: another writer may have created a directory without fsyncing it
                # yet.
                for directory in path.parents[: name.count("/") + 1]:
                    with contextlib.suppress(FileNotFoundError):  # the object is removed already
                        _again_if_stale(sync_directory, directory)
        except BaseException:
            with contextlib.suppress(OSError):  # then a later sweep removes it
                temporary.unlink()
            raise

    def read(self, name: str) -> bytes | None:
        path = self._path_of(name)
        with _translated("read", path):
            try:
                return _again_if_stale(Path.read_bytes, path)
            except FileNotFoundError, IsADirectoryError:
                return None

    @contextlib.contextmanager
    def open(self, name: str) -> Iterator[Readable]:
        path = self._path_of(name)
        with contextlib.ExitStack() as stack:
            with _translated("read", path):
                file = LocalFile(stack.enter_context(path.open("rb", buffering=0)).fileno())
            yield _OpenObject(file, path)

    def remove(self, names: Sequence[str]) -> None:
        directories: set[Path] = set()
        for name in names:
            path = self._path_of(name)
            with _translated("remove", path), contextlib.suppress(IsADirectoryError):
                _again_if_stale(partial(Path.unlink, missing_ok=True), path)
            directories.update(path.parents[: name.count("/")])
        for directory in sorted(directories, reverse=True):  # each before its parent
            with contextlib.suppress(OSError):  # most are not empty
                directory.rmdir()

    def _path_of(self, name: str) -> Path:
        assert is_name(name), name
        return self._root / name

    def _entries(self, directory: str, after: str) -> list[str]:
        """Returns a directory's entries as sorted full names, skipping most before `after`.

        Directory names end with a slash, so they sort like the names under them: `a-b`, `a/`.
        """
        path = self._root / directory
        with _translated("list", path):
            try:
                return _again_if_stale(partial(_scan, directory, after), path)
            except FileNotFoundError:
                return []

    def _size_of(self, name: str) -> int | None:
        """Returns a file's size; None if the file was removed after it was listed."""
        path = f"{self._root}/{name}"  # no `Path` and no `_translated`: this runs for each object
        try:
            return _again_if_stale(os.stat, path).st_size
        except FileNotFoundError:
            return None
        except OSError as error:
            raise _archive_error("list", Path(path), error) from error

    def _may_have_objects(self, directory: str) -> bool:
        try:
            return next(self.objects(directory), None) is not None
        except ArchiveError:  # it may belong to another user; `objects` reports that if it matters
            return True

    def _sweep_if_due(self, directory: Path, new_file: int) -> None:
        """Removes abandoned temporary files. Failures are ignored."""
        now_s = time.monotonic()
        if now_s < self._next_sweep_s.get(directory, now_s):
            return
        self._next_sweep_s[directory] = now_s + ABANDONED_AFTER_S
        with contextlib.suppress(OSError):
            # Use the file system's clock, which on NFS differs from this machine's.
            oldest_s = os.fstat(new_file).st_mtime - ABANDONED_AFTER_S
            for path in directory.glob(f"{_TEMPORARY}*"):
                with contextlib.suppress(OSError):
                    if path.stat().st_mtime < oldest_s:
                        path.unlink()


class _OpenObject:
    """A `Readable` that raises `ArchiveError`."""

    def __init__(self, file: LocalFile, path: Path) -> None:
        self._file = file
        self._path = path
        self.size = file.size

    def read_at(self, offset: int, length: int) -> bytes:
        try:
            return self._file.read_at(offset, length)
        except OSError as error:
            if error.errno == errno.ESTALE and os.access(self._path.parent, os.F_OK):
                text = f"cannot read {self._path}: it was removed or replaced while it was read"
                raise ArchiveError(f"{text}. Try again") from error
            raise _archive_error("read", self._path, error) from error


def _again_if_stale[PathT: (str, Path), ResultT](
    operation: Callable[[PathT], ResultT], path: PathT
) -> ResultT:
    try:
        return operation(path)
    except OSError as error:
        if error.errno != errno.ESTALE:
            raise
    return operation(path)


def _scan(directory: str, after: str, path: Path) -> list[str]:
    with os.scandir(path) as entries:
        return sorted(
            directory + entry.name + ("/" if entry.is_dir() else "")
            for entry in entries
            if f"{directory}{entry.name}0" > after  # "0" is the character after "/"
            # The directory may be a mount point, and only root can read `lost+found`.
            if is_name(entry.name) and entry.name != "lost+found"
            if entry.is_dir() or entry.is_file()
        )


def _in_directory[ResultT](action: Callable[[Path], ResultT], path: Path) -> ResultT:
    """Runs an action that creates the file `path`, after creating its directory if necessary."""
    for _ in range(_MAX_ATTEMPTS):
        with contextlib.suppress(FileNotFoundError):
            ensure_directory(path.parent, DATA_DIRECTORY_MODE)
            return action(path)
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))


def _write(descriptor: int, content: Readable, path: Path) -> None:
    """Writes and fsyncs the content. Errors from reading `content` propagate unchanged."""
    for count, piece in enumerate(pieces_of(content, _PIECE_BYTES, location=str(path)), 1):
        with _translated("write", path):
            rest = memoryview(piece)
            while rest:
                rest = rest[os.write(descriptor, rest) :]
            if count % _MAX_UNSYNCED_PIECES == 0:
                os.fsync(descriptor)
    with _translated("write", path):
        os.fsync(descriptor)


@contextlib.contextmanager
def _translated(action: str, path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise _archive_error(action, path, error) from error


def _archive_error(action: str, path: Path, error: OSError) -> ArchiveError:
    sandbox = ". Under systemd, name it in ReadWritePaths=" if error.errno == errno.EROFS else ""
    kind = NoSuchObjectError if (action, error.errno) == ("read", errno.ENOENT) else ArchiveError
    return kind(f"cannot {action} {path}: {explained(error)}{sandbox}")
