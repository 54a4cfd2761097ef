"""The course's persister: an in-memory disk that survives the crashes of its server.

The production store uses a persister like any other disk. Each write is durable immediately, as in
the course. To simulate a slow disk, a driver calls the persister only when the write completes, so
an earlier crash loses the whole write. A restarted server gets a *copy* of the persister. Late
writes by the crashed server go to the old object, which is never read again.

The course reads a persister as two byte strings: the snapshot and the Raft state. Here the Raft
state consists of all files other than snapshots. The course's size limit for the Raft state covers
live entries, obsolete records and the node's identity, but not unused preallocated space.
"""

import msgspec

from quorate.raft.snapshot import LogStart
from quorate.storage.errors import DiskFailedError
from quorate.storage.snapshot_file import read_metadata
from quorate.storage.snapshots import OWN, RECEIVED, named_snapshots, snapshot_name

_Content = tuple[bytes, int]
"""A file's content without trailing zeros, and the file's full size."""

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
        """Encodes all files except finished or unfinished snapshots. Empty if nothing was saved."""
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

    def copy(self) -> Persister:
        """Returns an independent persister with equal content."""
        twin = Persister()
        twin._files = {name: bytearray(data) for name, data in self._files.items()}
        return twin

    # ------------------------------------------------------------------ the disk

    def location(self, name: str) -> str:
        return name or "the persister"

    def names(self) -> list[str]:
        return sorted(self._files)

    def create(self, name: str) -> PersisterFile:
        if name in self._files:
            raise DiskFailedError(name, "create", "the file exists")
        data = self._files[name] = bytearray()
        return PersisterFile(data)

    def open(self, name: str) -> PersisterFile:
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
