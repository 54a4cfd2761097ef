"""The simulator's disk: an in-memory directory of files that can lose power, fail and fill up.

The fault model:

1. Power can fail at any time (`crash`). Fsynced bytes survive. Each 512-byte sector written since
   the file's last fsync independently keeps its new content or reverts to the old content. So a
   write may be lost, torn, or applied out of order. A file that was resized since its last fsync
   has the old size, the new size, or any size in between.
2. After a power failure, each name that was created, renamed or removed since the last
   `sync_directory` is independently in its old or new state. So after a rename, both names may
   refer to the file, or neither. Real file systems give stronger guarantees.
3. An fsync can fail (`fail_next_sync`). The data can still be read, but no later fsync covers it
   unless it is written again. Linux's page cache behaves like that after EIO. In a crash, the data
   counts as unsynced.
4. The disk can be full (`capacity`, `limit_capacity`). A write or a preallocation then applies the
   part that fits, and raises. Alternatively, the error is reported only by the fsync, as on network
   file systems (`fail_next_sync`).
5. The process can die without a power failure (`kill`). All of its writes remain, fsynced or not.
6. Power can fail, or the process can die, *in the middle* of a sequence of operations
   (`stop_after`, `stop_at_sync`). The interrupted operation and all later ones raise `StoppedError`
   until `crash` or `kill` is called.
7. An fsynced byte can be corrupted (`damage`). This happens only at the caller's request, because
   the layers above cannot repair most corruption. Reads never fail.

The `random.Random` passed to `crash` makes all choices. Files are never copied. Instead, the first
write to a sector after an fsync saves the sector's old content, and the next fsync discards it.
"""

import random

from quorate.storage.disk import SECTOR_SIZE
from quorate.storage.errors import DiskFailedError, DiskFullError, StorageError


class StoppedError(Exception):
    """The caller's process died in the middle of an operation. Call `crash` or `kill` next."""


class _Inode:
    """The content of a file, and the older content that a crash may bring back."""

    __slots__ = ("abandoned", "data", "durable_size", "unsynced")

    def __init__(self) -> None:
        self.data = bytearray()
        self.durable_size = 0
        # The old content by sector: `unsynced` for the sectors that the next sync covers,
        # `abandoned` for the sectors that a failed sync has dropped.
        self.unsynced: dict[int, bytearray] = {}
        self.abandoned: dict[int, bytearray] = {}

    def remember(self, start: int, end: int) -> None:
        """Keeps the durable content of the sectors that are about to change."""
        for sector in range(start // SECTOR_SIZE, -(-end // SECTOR_SIZE)):
            if sector in self.abandoned:
                self.unsynced[sector] = self.abandoned.pop(sector)
            elif sector not in self.unsynced:
                at = sector * SECTOR_SIZE
                self.unsynced[sector] = self.data[at : at + SECTOR_SIZE]

    def sync(self) -> None:
        self.unsynced.clear()
        self.durable_size = len(self.data)

    def fail_sync(self) -> None:
        self.abandoned.update(self.unsynced)
        self.unsynced.clear()

    def lose_power(self, rng: random.Random) -> None:
        """Chooses one of the contents that the disk may hold after a power failure."""
        small, large = sorted((self.durable_size, len(self.data)))
        size = rng.choice((small, large, rng.randint(small, large)))
        self.data.extend(bytes(large - len(self.data)))
        survival = rng.random()
        for sector, old in sorted((self.unsynced | self.abandoned).items()):
            if rng.random() >= survival:
                at = sector * SECTOR_SIZE
                self.data[at : at + SECTOR_SIZE] = old.ljust(SECTOR_SIZE, b"\0")
        del self.data[size:]
        self.abandoned.clear()
        self.sync()


class _Device:
    """The state that a directory and its open files share: space, power and pending faults."""

    __slots__ = (
        "boots",
        "capacity",
        "failed_syncs",
        "names",
        "next_sync_error",
        "operations_left",
        "stops_at_sectors",
    )

    def __init__(self, capacity: int | None) -> None:
        self.capacity = capacity
        self.names: dict[str, _Inode] = {}
        self.boots = 0
        self.failed_syncs = 0
        self.next_sync_error: StorageError | None = None
        self.operations_left: int | None = None
        self.stops_at_sectors: int | None = None

    def operate(self) -> None:
        """Counts an operation that changes the disk; raises once `operations_left` is used up."""
        if self.operations_left is not None:
            if self.operations_left == 0:
                raise StoppedError
            self.operations_left -= 1

    def operate_sync(self, sectors: int) -> None:
        """Counts an fsync of `sectors` sectors; raises if a fault is scheduled for it."""
        if self.stops_at_sectors is not None and sectors >= self.stops_at_sectors:
            self.operations_left = 0
        self.operate()
        error, self.next_sync_error = self.next_sync_error, None
        if error is not None:
            self.failed_syncs += 1
            raise error

    def grantable(self, growth: int) -> int:
        """Returns how many of `growth` more bytes fit on the disk."""
        if self.capacity is None:
            return growth
        used = sum(len(inode.data) for inode in set(self.names.values()))
        return max(0, min(growth, self.capacity - used))


class MemoryFile:
    """An open file of a `MemoryDisk`."""

    def __init__(self, device: _Device, inode: _Inode, name: str) -> None:
        self._device = device
        self._inode = inode
        self._name = name
        self._boot = device.boots

    @property
    def size(self) -> int:
        return len(self._inode.data)

    def read_all(self) -> bytes:
        self._check_alive()
        return bytes(self._inode.data)

    def read_at(self, offset: int, length: int) -> bytes:
        self._check_alive()
        return bytes(self._inode.data[offset : offset + length])

    def write_at(self, offset: int, data: bytes) -> None:
        self._operate()
        content = self._inode.data
        size = len(content)
        growth = max(0, offset + len(data) - size)
        missing = growth - self._device.grantable(growth)
        written = data[: max(0, len(data) - missing)] if missing else data
        if written:
            if offset > size:
                content.extend(bytes(offset - size))
            self._inode.remember(offset, offset + len(written))
            content[offset : offset + len(written)] = written
        if missing:
            raise DiskFullError(self._name, "write to")

    def truncate(self, size: int) -> None:
        self._operate()
        assert size <= self.size
        self._inode.remember(size, self.size)
        del self._inode.data[size:]

    def preallocate(self, size: int, *, is_lazy: bool = False) -> None:  # noqa: ARG002 - of `File`
        self._operate()
        growth = max(0, size - self.size)
        granted = self._device.grantable(growth)
        self._inode.data.extend(bytes(granted))
        if granted < growth:
            raise DiskFullError(self._name, "preallocate")

    def sync(self) -> None:
        self._check_alive()
        try:
            self._device.operate_sync(len(self._inode.unsynced))
        except StorageError:
            self._inode.fail_sync()
            raise
        self._inode.sync()

    def close(self) -> None:
        pass

    def _operate(self) -> None:
        self._check_alive()
        self._device.operate()

    def _check_alive(self) -> None:
        assert self._boot == self._device.boots, "this file was opened by a process that has ended"


class MemoryDisk:
    """An in-memory `Disk`. The module docstring describes its fault model.

    Files that were open at a `crash` or a `kill` must not be used afterwards.

    Args:
        capacity: the maximum total size of all files in bytes; None for no limit.
    """

    def __init__(self, *, capacity: int | None = None) -> None:
        self._device = _Device(capacity)
        self._durable_names: dict[str, _Inode] = {}

    # ------------------------------------------------------------------ faults

    def crash(self, rng: random.Random) -> None:
        """Loses power; `rng` decides which of the unsynced changes survive."""
        device = self._device
        names: dict[str, _Inode] = {}
        for name in sorted(device.names.keys() | self._durable_names.keys()):
            before, after = self._durable_names.get(name), device.names.get(name)
            survivor = after if before is after else rng.choice((before, after))
            if survivor is not None:
                names[name] = survivor
        for inode in dict.fromkeys(names.values()):
            inode.lose_power(rng)
        device.names = names
        self._durable_names = dict(names)
        self.kill()

    def kill(self) -> None:
        """Kills the process with the power on: nothing is lost, and nothing becomes durable."""
        self._device.boots += 1
        self._device.next_sync_error = None
        self._device.operations_left = None
        self._device.stops_at_sectors = None

    def fail_next_sync(self, *, is_full: bool = False) -> None:
        """Makes the next file or directory fsync fail, with an I/O error or a full disk."""
        location = self.location("")
        self._device.next_sync_error = (
            DiskFullError(location, "sync")
            if is_full
            else DiskFailedError(location, "sync", "injected I/O error")
        )

    @property
    def failed_syncs(self) -> int:
        """How often `fail_next_sync` has taken effect."""
        return self._device.failed_syncs

    def stop_after(self, operations: int) -> None:
        """Allows this many more operations that change the disk. All later ones fail."""
        self._device.operations_left = operations

    def stop_at_sync(self, *, sectors: int = 0) -> None:
        """Fails the next fsync of at least `sectors` sectors, and all operations after it.

        With two or more sectors, a `crash` then most likely leaves a torn write.
        """
        self._device.stops_at_sectors = sectors

    def damage(self, name: str, rng: random.Random, *, before: int | None = None) -> None:
        """Flips a bit of a file, before the offset `before` if one is given."""
        content = self._existing(name, "damage").data
        content[rng.randrange(len(content) if before is None else before)] ^= 1 << rng.randrange(8)

    def limit_capacity(self, capacity: int | None) -> None:
        """Sets the maximum total size of all files in bytes; None for no limit."""
        self._device.capacity = capacity

    # ------------------------------------------------------------------ the disk

    def location(self, name: str) -> str:
        return name or "the directory"

    def names(self) -> list[str]:
        return sorted(self._device.names)

    def create(self, name: str) -> MemoryFile:
        self._device.operate()
        if name in self._device.names:
            raise DiskFailedError(name, "create", "the file exists")
        inode = self._device.names[name] = _Inode()
        return MemoryFile(self._device, inode, name)

    def open(self, name: str) -> MemoryFile:
        return MemoryFile(self._device, self._existing(name, "open"), name)

    def rename(self, old: str, new: str) -> None:
        self._device.operate()
        inode = self._existing(old, "rename")
        del self._device.names[old]
        self._device.names[new] = inode

    def remove(self, name: str) -> None:
        self._device.operate()
        self._existing(name, "remove")
        del self._device.names[name]

    def sync_directory(self) -> None:
        self._device.operate_sync(0)
        self._durable_names = dict(self._device.names)

    def _existing(self, name: str, action: str) -> _Inode:
        inode = self._device.names.get(name)
        if inode is None:
            raise DiskFailedError(name, action, "there is no such file")
        return inode
