"""The files of the proxies' journals (see `core.takes.journal`), in a directory that they share.

A journal is mapped into memory, so a write needs no system call. The kernel keeps what a process
has written there when the process dies, so no fsync is needed either. A proxy locks its file before
the file has its final name, and the kernel releases that lock only when the proxy has ended.

A reboot may lose writes, and a copy of the file is unlocked while its owner lives. The header's
first line reveals both cases, and such a journal is only counted and deleted.

| version | header | its first line | its second line |
|---|---|---|---|
| 1 | 128 bytes | the boot id, device and inode | none |
| 2 | 1,024 bytes | the boot id, birth time and inode | checksums of the proxy's addresses |

The device is no part of version 2, because an overlay gets another one when a container restarts.
"""

import contextlib
import ctypes
import fcntl
import mmap
import os
import secrets
import stat
import zlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from quorate.proxy.core.takes.journal import JournalFile

_SUFFIX = ".journal"
_VERSION_1, _VERSION_2 = b"quorate journal 1 ", b"quorate journal 2 "
_HEADER_BYTES = {_VERSION_1: 128, _VERSION_2: 1024}
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_AT_EMPTY_PATH, _STATX_BTIME = 0x1000, 0x800


def default_directory() -> Path:
    parent = os.environ.get("RUNTIME_DIRECTORY", "").partition(":")[0] or "/tmp"  # noqa: S108 - checked in `_check_private`
    return Path(parent, f"quorate-{os.geteuid()}")


class MappedFile:
    """A locked `JournalFile`."""

    def __init__(self, directory: JournalFiles, path: Path, descriptor: int) -> None:
        self._directory = directory
        self._open(path, descriptor)

    def _open(self, path: Path, descriptor: int) -> None:
        version = os.pread(descriptor, len(_VERSION_2), 0)
        if version not in _HEADER_BYTES:
            raise OSError("only a proxy of another version can read this journal")
        self._begin = _HEADER_BYTES[version]
        identity, _, addresses = os.pread(descriptor, self._begin, 0).rstrip(b"\0").partition(b"\n")
        self._addresses = set(addresses.split())
        self.is_original = identity == _identity_of(descriptor, version)
        self.is_predecessors = not addresses or bool(self._addresses & self._directory.addresses)
        self._memory = mmap.mmap(descriptor, 0)
        self.name, self._path, self._descriptor = path.name, path, descriptor

    def read(self) -> bytes:
        return self._memory[self._begin :]

    def write(self, offset: int, data: bytes) -> None:
        begin = self._begin + offset
        self._memory[begin : begin + len(data)] = data

    def grow(self, size: int) -> bool:
        end = len(self._memory)
        try:  # on a full disk, writing to a page without a disk block would raise SIGBUS
            _write_at(self._descriptor, end, bytes(self._begin + size - end))
            self._memory.resize(self._begin + size)
        except OSError:
            return False
        return True

    def renew(self) -> bool:
        """Writes through a mapping do not renew a file's times, and cleaners ignore its lock."""
        with contextlib.suppress(OSError):
            os.utime(self._path)
            return True
        memory, descriptor = self._memory, self._descriptor
        if not self._directory.write_file(self._addresses, self.read(), self._open):
            return False
        self._directory.warn(f"the journal was deleted from {self._path.parent}, and is restored")
        memory.close()
        os.close(descriptor)
        return True

    def close(self, *, keep: bool) -> None:
        if not keep:
            with contextlib.suppress(OSError):
                self._path.unlink()
        self._memory.close()
        os.close(self._descriptor)


class JournalFiles:
    """The `JournalDirectory` at a path. It uses only what no other user can have written.

    Args:
        addresses: where this proxy serves its clients.
    """

    def __init__(self, path: Path, addresses: Iterable[str], warn: Callable[[str], None]) -> None:
        self.addresses = {b"%x" % zlib.crc32(os.fsencode(each)) for each in addresses}
        self.warn = warn
        self._path = path
        self._has_warned = False

    def create(self) -> MappedFile | None:
        files: list[MappedFile] = []
        self.write_file(self.addresses, b"", lambda *file: files.append(MappedFile(self, *file)))
        return files[0] if files else None

    def write_file(
        self, addresses: set[bytes], content: bytes, use: Callable[[Path, int], None]
    ) -> bool:
        """Creates a locked journal, and passes it to `use`. Returns False if that is impossible."""
        path = self._path / (secrets.token_hex(16) + _SUFFIX)
        draft, size = path.with_suffix(".new"), _HEADER_BYTES[_VERSION_2]
        try:
            self._path.mkdir(mode=0o700, exist_ok=True)
            with (
                self._opened_directory() as directory,
                _locked(draft.name, directory, os.O_CREAT | os.O_EXCL) as descriptor,
            ):
                try:
                    header = _identity_of(descriptor, _VERSION_2) + b"\n" + b" ".join(addresses)
                    _write_at(descriptor, 0, header.ljust(size, b"\0")[:size] + content)
                    draft.rename(path)
                finally:
                    draft.unlink(missing_ok=True)
                use(path, descriptor)
        except OSError as error:
            if not self._has_warned:
                self.warn(f"no journal in {self._path}, so a crash may lose popped jobs: {error}")
            self._has_warned = True
            return False
        self._has_warned = False
        return True

    def take_orphans(self) -> list[JournalFile]:
        orphans: list[JournalFile] = []
        with contextlib.suppress(OSError), self._opened_directory() as directory:
            for name in os.listdir(directory):  # noqa: PTH208 - the directory that was checked
                if name.endswith(_SUFFIX):
                    with contextlib.suppress(OSError), _locked(name, directory) as file:
                        orphans.append(MappedFile(self, self._path / name, file))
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


def _write_at(descriptor: int, offset: int, data: bytes) -> None:
    if os.pwrite(descriptor, data, offset) < len(data):
        raise OSError("the disk is full")


def _identity_of(descriptor: int, version: bytes) -> bytes:
    """A copy on another file system may have the same inode, but not the same birth time."""
    status, boot_id = os.fstat(descriptor), _BOOT_ID.read_bytes().strip()
    origin = (version == _VERSION_2 and _birth_ns(descriptor)) or status.st_dev
    return version + b"%s %d %d" % (boot_id, origin, status.st_ino)


def _birth_ns(descriptor: int) -> int:
    """Returns 0 if the file system does not know it. See statx(2); `os.statx` needs Python 3.15."""
    status = (ctypes.c_uint32 * 64)()
    statx = getattr(ctypes.CDLL(None), "statx", None)
    if statx is None or statx(descriptor, b"", _AT_EMPTY_PATH, _STATX_BTIME, status):
        return 0
    seconds, nanoseconds = ctypes.c_int64.from_buffer(status, 80).value, int(status[22])
    return seconds * 10**9 + nanoseconds if status[0] & _STATX_BTIME else 0
