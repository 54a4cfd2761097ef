"""Builds and parses archive object names. A listing alone shows which states can be restored.

    archive.json
    origins/5d41402abc4b2a76b9719d911017c592.json
    markers/7d793037a0760186
    log/00000000/0012/0000000000124711-0000000000124650-e13fe0ff.log
    snapshots/0000000000120000-20261225T213522.123Z-e13fe0ff.snapshot

The name of a log piece starts with the index of its last entry, so that "all pieces after index N"
is a range of names. The parent directories are named after the leading digits of that index, which
keeps each directory small. A name ends with the *writer*, a prefix of the node's data id, so two
nodes never write the same name.
"""

import re
from datetime import UTC, datetime, timedelta
from typing import NamedTuple
from urllib.parse import quote

from quorate.archive.object_store import StoredObject

LABEL = "archive.json"
ORIGINS = "origins/"
MARKERS = "markers/"
LOG = "log/"
SNAPSHOTS = "snapshots/"

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
_piece = re.compile(r"log/\d{8}/\d{4}/(\d{16})-(\d{16})-(\w{8})\.log", re.ASCII).fullmatch
_snapshot = re.compile(r"snapshots/(\d{16})-([\dT.]{19}Z)-(\w{8})\.snapshot", re.ASCII).fullmatch
_origin = re.compile(r"origins/(\w+)\.json", re.ASCII).fullmatch


class Piece(NamedTuple):
    """An object of `size` bytes that holds the log entries from `first` to `last`."""

    first: int
    last: int
    writer: str
    size: int

    @property
    def name(self) -> str:
        return f"{before_pieces(self.last)}-{self.first:016d}-{self.writer}.log"


class ArchivedSnapshot(NamedTuple):
    """A snapshot file of `size` bytes. Its last entry has index `last` and Unix time `date_ms`."""

    last: int
    date_ms: int
    writer: str
    size: int

    @property
    def name(self) -> str:
        date = format_date(self.date_ms).replace("-", "").replace(":", "")
        return f"{before_snapshots(self.last)}-{date}-{self.writer}.snapshot"


def before_pieces(last: int) -> str:
    """Returns a name that sorts just before the pieces that end at index `last`."""
    digits = f"{last:016d}"
    return f"{LOG}{digits[:8]}/{digits[8:12]}/{digits}"


def before_snapshots(last: int) -> str:
    """Returns a name that sorts just before the snapshots that end at index `last`."""
    return f"{SNAPSHOTS}{last:016d}"


def parse_piece(found: StoredObject) -> Piece | None:
    """Parses a piece's name. Returns None for any other object, such as an operator's note."""
    match = _piece(found.name)
    if match is None:
        return None
    piece = Piece(int(match[2]), int(match[1]), match[3], found.size)
    return piece if piece.name == found.name and 0 < piece.first <= piece.last else None


def parse_snapshot(found: StoredObject) -> ArchivedSnapshot | None:
    """Parses a snapshot's name. Returns None for any other object."""
    match = _snapshot(found.name)
    if match is None:
        return None
    try:
        date = datetime.fromisoformat(match[2])
    except ValueError:
        return None
    return ArchivedSnapshot(int(match[1]), milliseconds_of(date), match[3], found.size)


def origin_name(identity: str) -> str:
    return f"{ORIGINS}{identity}.json"


def parse_identity(found: StoredObject) -> str | None:
    """Returns the identity in the name of an origin; None for an object of another kind."""
    match = _origin(found.name)
    return None if match is None else match[1]


def writer_of(data_id: str) -> str:
    return data_id[:8]


def directory_of(cluster_id: str) -> str:
    """Returns a cluster's archive directory. The id is escaped, because it may be any text."""
    return re.sub(r"^\.", "%2E", quote(cluster_id, safe="")) + "/"


def format_date(date_ms: int) -> str:
    """Formats a Unix time as in `2026-12-25T21:35:22.123Z`."""
    date = _EPOCH + date_ms * _MILLISECOND
    return date.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def milliseconds_of(date: datetime) -> int:
    """Converts a timezone-aware datetime to Unix time in whole milliseconds."""
    return (date - _EPOCH) // _MILLISECOND
