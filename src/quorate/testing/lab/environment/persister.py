"""The course's persister: the disk of one server, which survives its crashes.

The production store uses it like any other disk. Each write is durable at once, as in the course. A
driver that simulates a slow disk calls it only when the write is complete, so a crash before that
loses the whole write. A restarted server gets a *copy*, and anything that the crashed one still
writes goes to the old object, which is not read again.

The course reads a persister as two byte strings: the snapshot, and the Raft state, which is every
other file here. It limits the size of the saved Raft state. Dead records and the node's identity
count, like live entries; allocated space that is still blank does not.
"""

import msgspec

from quorate.raft.snapshot import LogStart
from quorate.storage.errors import DiskFailedError
from quorate.storage.snapshot_file import read_metadata
from quorate.storage.snapshots import OWN, RECEIVED, named_snapshots, snapshot_name

_Content = tuple[bytes, int]
"""A file: its bytes without trailing zeros, and its size with them."""

_encode_files = msgspec.msgpack.Encoder().encode
_decode_files = msgspec.msgpack.Decoder(dict[str, _Content]).decode


class Persister:
    """A `Disk` in memory that can be copied.

    Args:
        raft_state: the result of another persister's `read_raft_state`; empty for a new server.
        snapshot: the result of its `read_snapshot`.
    """

    def __init__(self, raft_state: bytes = b"", snapshot: bytes = b"") -> None:
        self._files: dict[str, bytearray] = {}
        if raft_state:
            for name, (data, size) in _decode_files(raft_state).items():
                self._files[name] = bytearray(data.ljust(size, b"\0"))
        if snapshot:
            file = PersisterFile(bytearray(snapshot))
            covered = read_metadata(file, "the snapshot")
            name = snapshot_name(LogStart(covered.index, covered.term))
            self._files[name] = bytearray(snapshot)

    # ------------------------------------------------------------------ the course's interface

    def read_raft_state(self) -> bytes:
        """Returns all files but snapshots and unfinished snapshots; empty if nothing was saved."""
        if not self._files:
            return b""
        snapshots = {OWN, RECEIVED, *[each.name for each in named_snapshots(self)]}
        return _encode_files(
            {
                name: (bytes(self._files[name]).rstrip(b"\0"), len(self._files[name]))
                for name in self.names()
                if name not in snapshots
            }
        )

    def read_snapshot(self) -> bytes:
        """Returns the last snapshot with its framing; empty if there is none."""
        newest = next(iter(named_snapshots(self)), None)
        return b"" if newest is None else bytes(self._files[newest.name])

    @property
    def raft_state_size(self) -> int:
        """The length of `read_raft_state()`, which the course limits."""
        return len(self.read_raft_state())

    @property
    def snapshot_size(self) -> int:
        return len(self.read_snapshot())

    def copy(self) -> "Persister":
        """Returns an independent persister with equal content."""
        twin = Persister()
        twin._files = {name: bytearray(data) for name, data in self._files.items()}
        return twin

    # ------------------------------------------------------------------ the disk

    def location(self, name: str) -> str:
        return name or "the persister"

    def names(self) -> list[str]:
        return sorted(self._files)

    def create(self, name: str) -> "PersisterFile":
        if name in self._files:
            raise DiskFailedError(name, "create", "the file exists")
        data = self._files[name] = bytearray()
        return PersisterFile(data)

    def open(self, name: str) -> "PersisterFile":
        return PersisterFile(self._existing(name, "open"))

    def rename(self, old: str, new: str) -> None:
        data = self._existing(old, "rename")
        del self._files[old]
        self._files[new] = data

    def remove(self, name: str) -> None:
        self._existing(name, "remove")
        del self._files[name]

    def sync_directory(self) -> None:
        """Does nothing: everything is durable at once."""

    def _existing(self, name: str, action: str) -> bytearray:
        data = self._files.get(name)
        if data is None:
            raise DiskFailedError(name, action, "there is no such file")
        return data


class PersisterFile:
    """An open file of a `Persister`."""

    def __init__(self, data: bytearray) -> None:
        self._data = data

    @property
    def size(self) -> int:
        return len(self._data)

    def read_all(self) -> bytes:
        return bytes(self._data)

    def read_at(self, offset: int, length: int) -> bytes:
        return bytes(self._data[offset : offset + length])

    def write_at(self, offset: int, data: bytes) -> None:
        if offset > len(self._data):
            self.preallocate(offset)
        self._data[offset : offset + len(data)] = data

    def truncate(self, size: int) -> None:
        assert size <= len(self._data)
        del self._data[size:]

    def preallocate(self, size: int, *, is_lazy: bool = False) -> None:  # noqa: ARG002 - of `File`
        self._data.extend(bytes(max(0, size - len(self._data))))

    def sync(self) -> None:
        """Does nothing: everything is durable at once."""

    def close(self) -> None:
        """Does nothing."""
