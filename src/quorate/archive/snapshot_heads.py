"""Reads the index and the times of a snapshot, without its data."""

from quorate.archive.archive import Archive
from quorate.archive.errors import reading
from quorate.archive.names import ArchivedSnapshot
from quorate.replica.records import SectionHead
from quorate.replica.replicated_state import decode_section
from quorate.storage.disk import Readable
from quorate.storage.snapshot_file import read_sections


def read_head(file: Readable, location: str) -> SectionHead:
    """Reads the beginning of a snapshot, which `location` names in a `DamageError`."""
    with reading(location):
        return decode_section(next(read_sections(file, location), b"")).head


def snapshot_head(archive: Archive, snapshot: ArchivedSnapshot) -> SectionHead:
    """Reads the beginning of a snapshot, or raises `DamageError`."""
    with archive.open_snapshot(snapshot) as file:
        return read_head(file, archive.location_of(snapshot))
