"""Manages a data directory's snapshots: the newest complete one, and those being written.

A snapshot is written under a temporary name: `OWN` if this node takes it, `RECEIVED` if it comes
from a leader. The completed file is fsynced and renamed, and the directory is fsynced. Only then
does the file become the newest snapshot, and the previous one is removed. So a crash never destroys
the last complete snapshot. A crash leaves only unfinished files, which the next start removes.

A snapshot is replaced only by one that covers more entries. So a log index identifies one file, and
all chunks read for that index come from the same file. The exception is a snapshot found to be
damaged, which may be replaced by one that covers the same entries.

`restart` decides which snapshot and which log go together.
"""

import contextlib
import re
from collections.abc import Generator
from typing import NamedTuple

import msgspec

from quorate.raft.ready import ChunkToSend, Envelope, ReceivedChunk
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.storage.disk import Disk, File
from quorate.storage.errors import (
    CorruptionError,
    DiskFailedError,
    DiskFullError,
    StorageError,
    UnsupportedFormatError,
)
from quorate.storage.snapshot_file import (
    PacedFile,
    SnapshotWriter,
    check_snapshot,
    read_sections,
)

OWN = "snapshot.own"
RECEIVED = "snapshot.received"

_NAME = re.compile(r"(\d{16,})-(\d{8,})\.snapshot")


class SnapshotPart(msgspec.Struct, frozen=True):
    """A part of a snapshot that this node takes of its own state.

    Attributes:
        metadata: the metadata of the whole snapshot, equal in each of its parts.
        sections: the next sections, in order.
        is_first: whether a new snapshot begins with this part; an unfinished one is discarded.
        is_last: whether the snapshot is complete with this part.
    """

    metadata: SnapshotMetadata
    sections: tuple[bytes, ...]
    is_first: bool
    is_last: bool


class StoredSnapshot(msgspec.Struct, frozen=True):
    """A snapshot on the disk.

    Attributes:
        metadata: what the snapshot covers.
        size: the size of the file. A follower gets the file as it is.
    """

    metadata: SnapshotMetadata
    size: int


class NamedSnapshot(NamedTuple):
    """A file named like a complete snapshot, and the last entry that it covers by that name."""

    end: LogStart
    name: str


def snapshot_name(end: LogStart) -> str:
    """The file name of the snapshot that ends with this entry."""
    return f"{end.index:016d}-{end.term:08d}.snapshot"


def named_snapshots(disk: Disk) -> list[NamedSnapshot]:
    """All files that are named like complete snapshots, the newest first."""
    matches = (_NAME.fullmatch(name) for name in disk.names())
    found = [
        NamedSnapshot(LogStart(int(match[1]), int(match[2])), match[0])
        for match in matches
        if match
    ]
    return sorted(found, key=lambda each: (each.end.index, each.end.term), reverse=True)


def check_named_snapshot(disk: Disk, named: NamedSnapshot) -> StoredSnapshot:
    """Reads the whole file and checks it.

    Raises:
        CorruptionError: it is not what was written.
        UnsupportedFormatError: another version of Quorate wrote it.
    """
    location = disk.location(named.name)
    file = disk.open(named.name)
    try:
        metadata = check_snapshot(file, location)
        if (metadata.index, metadata.term) != (named.end.index, named.end.term):
            raise CorruptionError(location, 0, f"the snapshot ends with entry {metadata.index}")
        return StoredSnapshot(metadata, file.size)
    finally:
        file.close()


def remove_unfinished_snapshots(disk: Disk) -> None:
    """Removes snapshots that a crash left unfinished."""
    for name in sorted({OWN, RECEIVED}.intersection(disk.names())):
        disk.remove(name)


class _Complete(NamedTuple):
    stored: StoredSnapshot
    file: File


class _Own(NamedTuple):
    metadata: SnapshotMetadata
    file: File
    writer: SnapshotWriter


class _Incoming(NamedTuple):
    metadata: SnapshotMetadata
    size: int
    file: File
    received: PacedFile


class Snapshots:
    """The snapshots of an open data directory, for one thread at a time.

    That need not be the thread of the log. After a `StorageError` the node has to stop. It can
    continue only after a `DiskFullError`, and after a `CorruptionError` from `read` or `check`.

    Args:
        disk: the directory.
        newest: the snapshot that the restart begins with; None if none can be read.
    """

    def __init__(self, disk: Disk, newest: StoredSnapshot | None) -> None:
        self._disk = disk
        self._newest: _Complete | None = None
        self._newest_is_damaged = False
        self._previous: _Complete | None = None
        self._own: _Own | None = None
        self._incoming: _Incoming | None = None
        remove_unfinished_snapshots(disk)
        if newest is not None:
            end = LogStart(newest.metadata.index, newest.metadata.term)
            self._newest = _Complete(newest, disk.open(snapshot_name(end)))
            for named in named_snapshots(disk):
                if named.end.index < end.index:
                    disk.remove(named.name)

    @property
    def newest(self) -> StoredSnapshot | None:
        """The newest complete snapshot, which is durable. Can be read from any thread."""
        return self._newest.stored if self._newest is not None else None

    def write(self, part: SnapshotPart) -> StoredSnapshot | None:
        """Writes a part of a snapshot that this node takes.

        Returns:
            After the last part, the newest durable snapshot. That is this one, unless the leader
            has meanwhile sent one that covers as much. None after any other part.

        Raises:
            DiskFullError: there is no space for it, so it was removed. The log and the other
                snapshots are intact. The next part has to be the first one of a new snapshot.
        """
        if part.is_first:
            self._discard_own()
        if part.is_last and self._covers(part.metadata.index):
            self._discard_own()
            return self.newest
        try:
            if part.is_first:
                file = self._disk.create(OWN)
                writer = SnapshotWriter(file, part.metadata)
                self._own = _Own(part.metadata, file, writer)
            own = self._own
            assert own is not None, "a snapshot begins with its first part"
            assert own.metadata == part.metadata, "its parts belong together"
            own.writer.write(part.sections, is_last=part.is_last)
            if not part.is_last:
                return None
            self._disk.rename(OWN, _final_name(part.metadata))
        except DiskFullError:
            self._discard_own()
            raise
        self._own = None
        return self._make_newest(StoredSnapshot(part.metadata, own.writer.size), own.file)

    def receive(self, metadata: SnapshotMetadata, size: int, offset: int, data: bytes) -> int:
        """Writes a chunk of a snapshot that a leader sends.

        The first chunk always begins a new file, because it may come from another leader, which
        encodes the same state in different bytes. Any other chunk is ignored unless it is the next
        one. A file that is complete but not a whole, undamaged snapshot is discarded.

        Args:
            metadata: what the snapshot covers.
            size: the size of the whole snapshot.
            offset: the position of `data` in the snapshot.
            data: the chunk.

        Returns:
            The offset of the next chunk. It equals `size` if this snapshot, or one that covers as
            much, is complete and durable.

        Raises:
            DiskFullError: there is no space for it, so it was removed. The log and the other
                snapshots are intact. It can be received again from its beginning.
        """
        if self._covers(metadata.index):
            return size
        incoming = self._incoming
        is_another = incoming is None or (incoming.metadata, incoming.size) != (metadata, size)
        if is_another and offset > 0:
            return 0
        try:
            if incoming is None or offset == 0:
                self._discard_incoming()
                file = self._disk.create(RECEIVED)
                incoming = self._incoming = _Incoming(metadata, size, file, PacedFile(file))
            received = incoming.received
            if offset != received.end or offset + len(data) > size:
                return received.end
            received.append(data)
            if received.end < size:
                return received.end
            if not _is_snapshot_of(metadata, incoming.file, self._disk.location(RECEIVED)):
                self._discard_incoming()
                return 0
            received.sync()
            self._disk.rename(RECEIVED, _final_name(metadata))
        except DiskFullError:
            self._discard_incoming()
            raise
        self._incoming = None
        self._make_newest(StoredSnapshot(metadata, size), incoming.file)
        return size

    def read(self, index: int, offset: int, length: int) -> bytes | None:
        """Reads a chunk of the newest snapshot or of the one before it.

        Args:
            index: the last entry that the snapshot covers.
            offset: where the chunk begins.
            length: its size; it is shorter at the end of the snapshot.

        Returns:
            The chunk; None if that snapshot was removed.

        Raises:
            CorruptionError: the file ends too early. The node can continue, as with `check`.
        """
        complete = self._complete(index)
        if complete is None:
            return None
        data = complete.file.read_at(offset, length)
        end = offset + len(data)
        if end < min(offset + length, complete.stored.size):
            self._mark_damaged(complete)
            raise CorruptionError(self._location(complete), end, "the file ends too early")
        return data

    def check(self, index: int) -> None:
        """Checks the whole of the newest snapshot or of the one before it, unless it was removed.

        Args:
            index: the last entry that the snapshot covers.

        Raises:
            CorruptionError: the file is not what was written. The node can continue: the state is
                in memory, and another snapshot can replace this one.
        """
        complete = self._complete(index)
        if complete is None:
            return
        try:
            check_snapshot(complete.file, self._location(complete))
        except CorruptionError:
            self._mark_damaged(complete)
            raise

    def sections(self) -> Generator[bytes]:
        """Yields the sections of the newest snapshot as it reads them.

        All come from one snapshot, even if a newer one is completed meanwhile. The snapshot is
        known to be intact only after the last section has been read.

        Raises:
            CorruptionError: the file is not what was written.
        """
        assert self._newest is not None, "there is no snapshot"
        name = _final_name(self._newest.stored.metadata)
        sections = _read_and_close(self._disk.open(name), self._disk.location(name))
        next(sections)
        return sections

    def open_newest(self) -> tuple[StoredSnapshot, str, File]:
        """Returns the newest snapshot, its file's name, and the file. Works in any thread."""
        while True:
            stored = self.newest
            assert stored is not None, "there is no snapshot"
            name = _final_name(stored.metadata)
            try:
                return stored, name, self._disk.open(name)
            except StorageError:
                if self.newest is stored:  # else a newer one has just replaced it
                    raise

    def close(self) -> None:
        """Closes the files."""
        for open_file in (self._newest, self._previous, self._own, self._incoming):
            if open_file is not None:
                open_file.file.close()

    def _complete(self, index: int) -> _Complete | None:
        """The newest snapshot or the one before it, whichever covers up to this entry."""
        for complete in (self._newest, self._previous):
            if complete is not None and complete.stored.metadata.index == index:
                return complete
        return None

    def _location(self, complete: _Complete) -> str:
        return self._disk.location(_final_name(complete.stored.metadata))

    def _mark_damaged(self, complete: _Complete) -> None:
        if complete is self._newest:
            self._newest_is_damaged = True

    def _covers(self, index: int) -> bool:
        """Whether the newest snapshot makes a snapshot up to `index` redundant."""
        if self._newest is None:
            return False
        newest = self._newest.stored.metadata.index
        return newest > index or (newest == index and not self._newest_is_damaged)

    def _discard_own(self) -> None:
        if self._own is not None:
            self._own.file.close()
            self._own = None
            self._disk.remove(OWN)

    def _discard_incoming(self) -> None:
        if self._incoming is not None:
            self._incoming.file.close()
            self._incoming = None
            self._disk.remove(RECEIVED)

    def _make_newest(self, stored: StoredSnapshot, file: File) -> StoredSnapshot:
        """Durably makes a file the newest snapshot. It must already be fsynced and renamed."""
        try:
            self._disk.sync_directory()
        except DiskFullError as error:
            # The rename may or may not be durable, so unlike after other disk-full errors, the node
            # cannot continue.
            name = self._disk.location(_final_name(stored.metadata))
            raise DiskFailedError(name, "sync the name of", "no space left") from error
        if self._previous is not None:
            self._previous.file.close()
        self._previous, self._newest = self._newest, _Complete(stored, file)
        self._newest_is_damaged = False
        if self._incoming is not None and self._covers(self._incoming.metadata.index):
            self._discard_incoming()
        newest_name = _final_name(stored.metadata)
        for name in sorted(filter(_NAME.fullmatch, self._disk.names()), reverse=True):
            if name != newest_name:
                self._disk.remove(name)
        return stored


def _final_name(metadata: SnapshotMetadata) -> str:
    return snapshot_name(LogStart(metadata.index, metadata.term))


def _is_snapshot_of(metadata: SnapshotMetadata, file: File, location: str) -> bool:
    """Whether a file from a leader is a whole snapshot with this metadata."""
    with contextlib.suppress(CorruptionError, UnsupportedFormatError):
        return check_snapshot(file, location) == metadata
    return False


def _read_and_close(file: File, location: str) -> Generator[bytes]:
    """Yields an empty section and then those of the file.

    The caller fetches the empty one at once, because only a generator that has begun closes its
    file when it is dropped.
    """
    try:
        yield b""
        yield from read_sections(file, location)
    finally:
        file.close()


# ---------------------------------------------------------------------- between Raft and the disk


def read_chunk(files: Snapshots, chunk: ChunkToSend) -> Envelope | None:
    """Makes the message with a chunk of a snapshot; None if that snapshot was removed.

    Raises:
        CorruptionError: the snapshot is damaged. That is noticed if the file ends too early, or if
            the chunk is marked `is_doubted`, so that all of it is checked.
    """
    request = chunk.request
    if chunk.is_doubted:
        files.check(request.snapshot.index)
    data = files.read(request.snapshot.index, request.offset, chunk.length)
    if data is None:
        return None
    return Envelope(chunk.to, msgspec.structs.replace(request, data=data))


def write_chunk(files: Snapshots, chunk: ReceivedChunk) -> int:
    """Writes a chunk of a leader's snapshot; see `Snapshots.receive`."""
    request = chunk.request
    return files.receive(request.snapshot, request.size, request.offset, request.data)
