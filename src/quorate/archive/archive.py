"""Lists, reads, writes and removes the objects in one cluster's archive.

The archive stores snapshots and *pieces*, which are ranges of log entries. Committed entries are
identical on all nodes and never change, so any node may archive any of them, and pieces may
overlap. `view` decides which objects a node must add.
"""

import contextlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice, takewhile
from urllib.parse import unquote

import msgspec

from quorate.archive import names
from quorate.archive.contents import (
    MAX_PIECE_ENTRIES,
    ClockOffsets,
    DamageError,
    LaterReleaseError,
    NoArchiveError,
    PieceContents,
    decode_piece,
    encode_piece,
    nearest_offset_ms,
    reading,
)
from quorate.archive.names import ArchivedSnapshot, Piece
from quorate.archive.object_store import ArchiveError, ObjectStore, StoredObject
from quorate.codec.origin import NO_ORIGIN, Origin
from quorate.protocol.levels import Since
from quorate.raft.entry import Entry
from quorate.replica.records import SectionHead
from quorate.replica.replicated_state import decode_section
from quorate.storage.disk import Readable
from quorate.storage.readables import ReadableBytes
from quorate.storage.snapshot_file import read_sections

_MAX_FOREIGN_OBJECTS = 100
"""The search for an archive gives up on a directory after this many unrelated objects."""

_REMOVED_AT_A_TIME = 1000


class _Label(msgspec.Struct):
    cluster_id: str


_origin_decoder = msgspec.json.Decoder(Origin)
_label_decoder = msgspec.json.Decoder(_Label)


class Archive:
    """One cluster's archive. It is thread-safe, and its methods raise `ArchiveError`.

    Args:
        directory: the archive's directory in the store. The default is where nodes write.
    """

    def __init__(self, store: ObjectStore, cluster_id: str, directory: str | None = None) -> None:
        self._store = store
        self._directory = names.directory_of(cluster_id) if directory is None else directory
        self.cluster_id = cluster_id
        self.location = store.location(self._directory.removesuffix("/"))
        """The archive's location, as shown in messages to operators."""

    def location_of(self, part: Piece | ArchivedSnapshot) -> str:
        return self._store.location(self._directory + part.name)

    def pieces(self, *, ending_from: int = 0) -> Iterator[Piece]:
        """Lists the pieces that end with this entry or a later one, sorted by last entry."""
        found = self._objects(names.LOG, names.before_pieces(ending_from))
        return filter(None, map(names.parse_piece, found))

    def pieces_between(self, first: int, last: int) -> Iterator[Piece]:
        """Lists the pieces with any of the entries from `first` to `last`."""
        pieces = self.pieces(ending_from=first)
        near = takewhile(lambda piece: piece.last < last + MAX_PIECE_ENTRIES, pieces)
        return (piece for piece in near if piece.first <= last)

    def has_first_entry(self) -> bool:
        """Whether the archived log starts at entry 1, so that a restore needs no snapshot."""
        return any(self.pieces_between(1, 1))

    def has(self, name: str) -> bool:
        """Whether the piece, snapshot or marker of this name exists."""
        following = self._objects(name[: name.index("/") + 1], name[:-1])
        return any(found.name == name for found in islice(following, 1))

    def snapshots(self, *, ending_from: int = 0) -> list[ArchivedSnapshot]:
        """Lists the snapshots that end with this entry or a later one, the oldest first."""
        found = self._objects(names.SNAPSHOTS, names.before_snapshots(ending_from))
        return list(filter(None, map(names.parse_snapshot, found)))

    def has_objects(self) -> bool:
        """Whether there is any piece or snapshot."""
        pieces = islice(self._objects(names.LOG, ""), _MAX_FOREIGN_OBJECTS)
        snapshots = islice(self._objects(names.SNAPSHOTS, ""), _MAX_FOREIGN_OBJECTS)
        return any(chain(map(names.parse_piece, pieces), map(names.parse_snapshot, snapshots)))

    def _objects(self, directory: str, after: str) -> Iterator[StoredObject]:
        for name, size in self._store.objects(
            self._directory + directory, after=self._directory + after
        ):
            yield StoredObject(name.removeprefix(self._directory), size)

    def read_piece(self, piece: Piece) -> PieceContents:
        """Reads a piece. Raises `DamageError` if it is damaged or has been removed."""
        data = self._store.read(self._directory + piece.name)
        if data is None:
            raise DamageError(f"{self.location_of(piece)} was removed while the archive was read")
        return decode_piece(data, piece, self.location_of(piece))

    def find_entry(self, index: int) -> Entry | None:
        """Reads an entry from the first piece that can hold it; None if missing or unreadable."""
        piece = next(self.pieces(ending_from=index), None)
        if piece is None or piece.first > index:
            return None
        try:
            return self.read_piece(piece).entries[index - piece.first]
        except DamageError, LaterReleaseError:
            return None

    def open_snapshot(
        self, snapshot: ArchivedSnapshot
    ) -> contextlib.AbstractContextManager[Readable]:
        return self._store.open(self._directory + snapshot.name)

    def snapshot_head(self, snapshot: ArchivedSnapshot) -> SectionHead:
        """Reads the index and the times of a snapshot, or raises `DamageError`."""
        with self.open_snapshot(snapshot) as file:
            return read_head(file, self.location_of(snapshot))

    def add_label(self) -> None:
        """Writes `archive.json`, which readers use to find the archive."""
        label = msgspec.json.encode(_Label(self.cluster_id)) + b"\n"
        self._store.put(self._directory + names.LABEL, ReadableBytes(label))

    def add_marker(self, name: str) -> None:
        """Writes a marker, whose content does not matter; see `memory`."""
        self._store.put(self._directory + name, ReadableBytes(b"\n"))

    def claim(self, origin: Origin) -> bool:
        """Records the cluster's origin. Returns False if another cluster owns the archive.

        Two clusters that were bootstrapped separately may have the same id, and object stores have
        no locks. Each cluster writes an object named after its own identity and then lists these
        objects. If two clusters claim the archive at once, at least one sees the other.
        """
        identities = self._identities()
        if not identities:
            content = ReadableBytes(msgspec.json.encode(origin) + b"\n")
            self._store.put(self._directory + names.origin_name(origin.identity), content)
            identities = self._identities()
        return identities <= {origin.identity}

    def origin(self) -> Origin:
        """Returns the origin of the archive's cluster; `NO_ORIGIN` if none is recorded."""
        identities = self._identities()
        if len(identities) != 1:
            return NO_ORIGIN
        name = self._directory + names.origin_name(identities.pop())
        content = self._store.read(name)
        try:
            return NO_ORIGIN if content is None else _origin_decoder.decode(content)
        except ValueError as error:
            raise DamageError(f"{self._store.location(name)} is damaged: remove it") from error

    def _identities(self) -> set[str]:
        return set(filter(None, map(names.parse_identity, self._objects(names.ORIGINS, ""))))

    def add_piece(self, contents: PieceContents, writer: str) -> Piece:
        data = encode_piece(contents)
        piece = Piece(contents.entries[0].index, contents.entries[-1].index, writer, len(data))
        self._store.put(self._directory + piece.name, ReadableBytes(data))
        return piece

    def add_snapshot(
        self, file: Readable, location: str, writer: str, clock_offsets: ClockOffsets
    ) -> ArchivedSnapshot:
        """Verifies and uploads a node's snapshot file. Errors refer to the file as `location`."""
        with reading(location):
            sections = read_sections(file, location)
            head = decode_section(next(sections, b"")).head
            for _ in sections:
                pass
        offset_ms = head.calendar.offset_ms
        if head.level < Since.DATES:
            offset_ms = nearest_offset_ms(clock_offsets, head.last_applied_term)
        snapshot = ArchivedSnapshot(head.last_applied, head.time_ms + offset_ms, writer, file.size)
        self._store.put(self._directory + snapshot.name, file)
        return snapshot

    def remove(self, parts: Sequence[Piece | ArchivedSnapshot]) -> None:
        self._store.remove([self._directory + part.name for part in parts])


def find_archive(store: ObjectStore) -> Archive:
    """Returns the archive at the root of a store, or else the only one in its subdirectories.

    Raises:
        ArchiveError: the store contains no archive, or several.
    """
    if (itself := _archive_in(store, "")) is not None:
        return itself
    found = list(
        filter(None, (_archive_in(store, f"{directory}/") for directory in store.directories()))
    )
    if len(found) > 1:
        choices = ", ".join(archive.location for archive in found)
        raise ArchiveError(
            f"{store.location('')} has the archives of several clusters: give one of {choices}"
        )
    if not found:
        raise NoArchiveError(
            f"there is no archive in {store.location('')}: give the location passed to the nodes "
            "as --archive (`quorate status` shows it), or a file written by `quorate backup`"
        )
    return found[0]


def _archive_in(store: ObjectStore, directory: str) -> Archive | None:
    label = store.read(directory + names.LABEL)
    # A bucket's expiry rule removes the label first. The directory name also gives the id.
    if label is None:
        name = store.location(directory.removesuffix("/")).rstrip("/").rpartition("/")[2]
        archive = Archive(store, unquote(name), directory)
        return archive if archive.has_objects() else None
    try:
        return Archive(store, _label_decoder.decode(label).cluster_id, directory)
    except ValueError as error:
        raise DamageError(
            f"{store.location(directory + names.LABEL)} is damaged: write "
            '{"cluster_id": "ID"} into it, with the id of the cluster'
        ) from error


def read_head(file: Readable, location: str) -> SectionHead:
    """Reads a snapshot's header. A `DamageError` refers to the snapshot as `location`."""
    with reading(location):
        return decode_section(next(read_sections(file, location), b"")).head


# ---------------------------------------------------------------------- retention


def remove_old(archive: Archive, *, keep_ms: int) -> ArchivedSnapshot | None:
    """Removes the objects that are not needed to restore any point in the last `keep_ms`.

    The retention period counts back from the newest snapshot. It must have passed in both Unix time
    and cluster time, so that a clock that jumps ahead cannot empty the archive. Snapshots are
    removed first, so an interruption leaves no gap between restorable points.

    Returns:
        The oldest remaining snapshot, or None if nothing was removed.
    """
    snapshots = archive.snapshots()
    first = _last_old_snapshot(archive, snapshots, keep_ms)
    if first is None:
        return None
    needless = [snapshot for snapshot in snapshots if snapshot.last < first.last]
    archive.remove(needless)
    removed = len(needless)
    pieces = takewhile(lambda piece: piece.last <= first.last, archive.pieces())
    while some := list(islice(pieces, _REMOVED_AT_A_TIME)):
        archive.remove(some)
        removed += len(some)
    return first if removed else None


def _last_old_snapshot(
    archive: Archive, snapshots: list[ArchivedSnapshot], keep_ms: int
) -> ArchivedSnapshot | None:
    old = [each for each in snapshots if each.date_ms <= snapshots[-1].date_ms - keep_ms]
    if not old:
        return None
    latest_ms = archive.snapshot_head(snapshots[-1]).time_ms - keep_ms
    for snapshot in reversed(old):
        with suppress(DamageError):  # the archive must not start with a damaged snapshot
            if archive.snapshot_head(snapshot).time_ms <= latest_ms:
                return snapshot
    return None
