"""The files of the proxies' journals (see `core.journal`), in a directory that they share.

A journal is mapped into memory, so a write needs no system call. The kernel keeps what a process
has written there when the process dies, so no fsync is needed either. A proxy locks its file before
the file has its final name, and the kernel releases that lock only when the proxy has ended.

A reboot may lose writes, and a copy of the file is unlocked while its owner lives. The header's
boot id and inode number reveal both cases, and such a journal is only counted and deleted.
"""

import contextlib
import fcntl
import mmap
import os
import secrets
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from quorate.proxy.core.journal import JournalFile

_SUFFIX = ".journal"
_VERSION = b"quorate journal 1 "
_HEADER_BYTES = 128
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def default_directory() -> Path:
    parent = os.environ.get("RUNTIME_DIRECTORY", "").partition(":")[0] or "/tmp"  # noqa: S108 - checked in `_check_private`
    return Path(parent, f"quorate-{os.geteuid()}")


class MappedFile:
    """A locked `JournalFile`. Its header says in which boot and in which inode it was written."""

    def __init__(self, path: Path, descriptor: int) -> None:
        header = os.pread(descriptor, _HEADER_BYTES, 0)
        if not header.startswith(_VERSION):
            raise OSError("only a proxy of another version can read this journal")
        self.is_original = header == _header_for(descriptor)
        self._path, self._descriptor = path, descriptor
        self._memory = mmap.mmap(descriptor, 0)

    def read(self) -> bytes:
        return self._memory[_HEADER_BYTES:]

    def write(self, offset: int, data: bytes) -> None:
        begin = _HEADER_BYTES + offset
        self._memory[begin : begin + len(data)] = data

    def grow(self, size: int) -> bool:
        try:  # on a full disk, writing to a page without a disk block would raise SIGBUS
            os.posix_fallocate(self._descriptor, 0, _HEADER_BYTES + size)
            self._memory.resize(_HEADER_BYTES + size)
        except OSError:
            return False
        return True

    def close(self, *, keep: bool) -> None:
        if not keep:
            with contextlib.suppress(OSError):
                self._path.unlink()
        self._memory.close()
        os.close(self._descriptor)


class JournalFiles:
    """The `JournalDirectory` at a path. It uses only what no other user can have written."""

    def __init__(self, path: Path, warn: Callable[[str], None]) -> None:
        self._path = path
        self._warn = warn
        self._has_warned = False

    def create(self) -> MappedFile | None:
        path = self._path / (secrets.token_hex(16) + _SUFFIX)
        draft = path.with_suffix(".new")
        try:
            self._path.mkdir(mode=0o700, exist_ok=True)
            with (
                self._opened_directory() as directory,
                _locked(draft.name, directory, os.O_CREAT | os.O_EXCL) as descriptor,
            ):
                try:
                    os.posix_fallocate(descriptor, 0, _HEADER_BYTES)
                    os.write(descriptor, _header_for(descriptor))
                    draft.rename(path)
                finally:
                    draft.unlink(missing_ok=True)
                return MappedFile(path, descriptor)
        except OSError as error:
            if not self._has_warned:
                self._has_warned = True
                self._warn(f"no journal in {self._path}, so a crash may lose popped jobs: {error}")
            return None

    def take_orphans(self) -> list[JournalFile]:
        orphans: list[JournalFile] = []
        with contextlib.suppress(OSError), self._opened_directory() as directory:
            for name in os.listdir(directory):  # noqa: PTH208 - the directory that was checked
                if name.endswith(_SUFFIX):
                    with contextlib.suppress(OSError), _locked(name, directory) as file:
                        orphans.append(MappedFile(self._path / name, file))
        return orphans

    @contextlib.contextmanager
    def _opened_directory(self) -> Iterator[int]:
        descriptor = os.open(self._path, os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            _check_private(descriptor)
            yield descriptor
        finally:
            os.close(descriptor)


@contextlib.contextmanager
def _locked(name: str, directory: int, flags: int = 0) -> Iterator[int]:
    """Opens and locks a file. It stays open unless the block raises an exception."""
    descriptor = os.open(name, flags | os.O_RDWR | os.O_NOFOLLOW, 0o600, dir_fd=directory)
    try:
        _check_private(descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield descriptor
    except BaseException:
        os.close(descriptor)
        raise


def _check_private(descriptor: int) -> None:
    status = os.fstat(descriptor)
    if status.st_uid != os.geteuid() or status.st_mode & (stat.S_IRWXG | stat.S_IRWXO):
        raise PermissionError("another user owns it, or has access to it")


def _header_for(descriptor: int) -> bytes:
    status, boot_id = os.fstat(descriptor), _BOOT_ID.read_bytes().strip()
    header = _VERSION + b"%s %d %d\n" % (boot_id, status.st_dev, status.st_ino)
    return header.ljust(_HEADER_BYTES, b"\0")
