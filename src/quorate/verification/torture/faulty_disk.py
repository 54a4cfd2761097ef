"""Injects disk faults for `quorate torture`.

In the server, `FaultyDisk` wraps the real disk. The test process sets its faults through a
`DiskControl`. The faults imitate real disks. When space runs out, a write stores as many whole
sectors as fit. A failed fsync writes nothing. A delayed fsync blocks the calling thread.

Until the next fsync, written data stays in the process's memory and does not reach the file.
`kill -9` therefore loses that data, which normally only a power failure would do.
"""

import enum
import threading
import time
from pathlib import Path
from typing import NoReturn, Protocol, Self

import msgspec

from quorate.runtime.clock import monotonic_us
from quorate.storage.disk import SECTOR_SIZE, Disk, File
from quorate.storage.errors import DiskFailedError, DiskFullError

_POLL_S = 0.01
"""How often a delayed fsync checks whether the delay is over."""
_INJECTED = "Input/output error (injected)"


# ------------------------------------------------------------------ the control


class ReportedSpace(enum.StrEnum):
    """How much free space the file system appears to have."""

    NORMAL = "normal"
    """The real file system's free space is available."""
    NO_GROWTH = "no growth"
    """Files cannot grow, but their content can be overwritten."""
    NONE = "none"
    """Overwriting fails too, as on a copy-on-write file system."""


class DiskFaults(msgspec.Struct, frozen=True, kw_only=True):
    """The faults of a disk; by default, none."""

    sync_delay_s: float = 0.0
    """The delay added to each fsync. A change also affects an fsync that is already waiting."""
    syncs_fail: bool = False
    free_space: ReportedSpace = ReportedSpace.NORMAL


_decoder = msgspec.json.Decoder(DiskFaults)


class DiskControl:
    """Passes faults from the test to a server's disk, through files next to the data directory.

    The disk reads the faults before each operation, so they survive a server restart.
    """

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir.parent / "disk-faults.json"
        self._failure = data_dir.parent / "disk-has-failed"
        self._faults = DiskFaults()
        self._version: tuple[int, int] | None = None

    @property
    def faults(self) -> DiskFaults:
        try:
            state = self._path.stat()
        except FileNotFoundError:
            return DiskFaults()
        version = (state.st_ino, state.st_mtime_ns)
        if version != self._version:
            self._faults = _decoder.decode(self._path.read_bytes())
            self._version = version
        return self._faults

    def set_faults(self, faults: DiskFaults) -> None:
        """Replaces the faults, and clears the failure."""
        self.clear_failure()
        temporary = self._path.with_suffix(".new")
        temporary.write_bytes(msgspec.json.encode(faults))
        temporary.replace(self._path)

    @property
    def has_failed(self) -> bool:
        """Whether any disk operation has failed since the last `clear_failure()`."""
        return self._failure.exists()

    def record_failure(self) -> None:
        self._failure.touch()

    def clear_failure(self) -> None:
        self._failure.unlink(missing_ok=True)


# ------------------------------------------------------------------ the disk


class _ClosableDisk(Disk, Protocol):
    def close(self) -> None: ...


class _UnsyncedWrites:
    """The writes to one file since its last fsync, in order. All open handles share them."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.writes: list[tuple[int, bytes]] = []

    def end(self) -> int:
        return max((offset + len(data) for offset, data in self.writes), default=0)

    def apply_to(self, content: bytes) -> bytes:
        """Returns the file's content with these writes applied."""
        if not self.writes:
            return content
        changed = bytearray(content.ljust(self.end(), b"\0"))
        for offset, data in self.writes:
            changed[offset : offset + len(data)] = data
        return bytes(changed)

    def flush(self, file: File) -> None:
        for offset, data in self.writes:
            file.write_at(offset, data)
        self.writes.clear()


class FaultyFile:
    """A `File` of a `FaultyDisk`."""

    def __init__(
        self, file: File, location: str, control: DiskControl, unsynced: _UnsyncedWrites
    ) -> None:
        self._file = file
        self._location = location
        self._control = control
        self._unsynced = unsynced

    @property
    def size(self) -> int:
        with self._unsynced.lock:
            return max(self._file.size, self._unsynced.end())

    def read_all(self) -> bytes:
        with self._unsynced.lock:
            return self._unsynced.apply_to(self._file.read_all())

    def read_at(self, offset: int, length: int) -> bytes:
        with self._unsynced.lock:
            if not self._unsynced.writes:
                return self._file.read_at(offset, length)
            return self._unsynced.apply_to(self._file.read_all())[offset : offset + length]

    def write_at(self, offset: int, data: bytes) -> None:
        free_space = self._control.faults.free_space
        if free_space is ReportedSpace.NONE:
            self._write_part(offset + len(data) // 2, offset, data)
        if free_space is ReportedSpace.NO_GROWTH and offset + len(data) > self.size:
            self._write_part(self.size, offset, data)
        self._write(offset, data)

    def _write_part(self, end: int, offset: int, data: bytes) -> NoReturn:
        """Writes the whole sectors before `end`, and fails."""
        fitting = max(0, end // SECTOR_SIZE * SECTOR_SIZE - offset)
        self._write(offset, data[:fitting])
        self._control.record_failure()
        raise DiskFullError(self._location, "write to")

    def _write(self, offset: int, data: bytes) -> None:
        with self._unsynced.lock:
            self._unsynced.writes.append((offset, bytes(data)))

    def truncate(self, size: int) -> None:
        with self._unsynced.lock:
            self._unsynced.flush(self._file)
            self._file.truncate(size)

    def preallocate(self, size: int, *, is_lazy: bool = False) -> None:
        if self._control.faults.free_space is not ReportedSpace.NORMAL and size > self.size:
            self._control.record_failure()
            raise DiskFullError(self._location, "preallocate")
        self._file.preallocate(size, is_lazy=is_lazy)

    def sync(self) -> None:
        _inject_sync_faults(self._control, self._location)
        with self._unsynced.lock:
            self._unsynced.flush(self._file)
        self._file.sync()

    def close(self) -> None:
        self._file.close()


class FaultyDisk:
    """A `Disk` whose faults are set by a `DiskControl`. Closes the real disk on context exit."""

    def __init__(self, disk: _ClosableDisk, control: DiskControl) -> None:
        self._disk = disk
        self._control = control
        self._unsynced: dict[str, _UnsyncedWrites] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._disk.close()

    def location(self, name: str) -> str:
        return self._disk.location(name)

    def names(self) -> list[str]:
        return self._disk.names()

    def create(self, name: str) -> FaultyFile:
        if self._control.faults.free_space is not ReportedSpace.NORMAL:
            self._control.record_failure()
            raise DiskFullError(self.location(name), "create")
        return self._faulty(self._disk.create(name), name)

    def open(self, name: str) -> FaultyFile:
        return self._faulty(self._disk.open(name), name)

    def rename(self, old: str, new: str) -> None:
        self._disk.rename(old, new)
        self._unsynced[new] = self._unsynced.pop(old, _UnsyncedWrites())

    def remove(self, name: str) -> None:
        self._disk.remove(name)
        self._unsynced.pop(name, None)

    def sync_directory(self) -> None:
        _inject_sync_faults(self._control, self.location(""))
        self._disk.sync_directory()

    def _faulty(self, file: File, name: str) -> FaultyFile:
        unsynced = self._unsynced.setdefault(name, _UnsyncedWrites())
        return FaultyFile(file, self.location(name), self._control, unsynced)


def _inject_sync_faults(control: DiskControl, location: str) -> None:
    started_us = monotonic_us()
    while (monotonic_us() - started_us) / 1e6 < control.faults.sync_delay_s:
        time.sleep(_POLL_S)
    if control.faults.syncs_fail:
        control.record_failure()
        raise DiskFailedError(location, "sync", _INJECTED)
