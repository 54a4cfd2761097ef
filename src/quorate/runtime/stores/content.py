"""Reads the content of a new object in pieces."""

from collections.abc import Iterator

from quorate.archive.object_store import ArchiveError
from quorate.storage.disk import Readable


def pieces_of(content: Readable, piece_bytes: int, *, location: str) -> Iterator[bytes]:
    """Yields all of the content; only the last piece is shorter than `piece_bytes`.

    Raises:
        ArchiveError: the content ends before its size, so it must not be stored at `location`.
    """
    size = content.size
    for offset in range(0, size, piece_bytes):
        length = min(piece_bytes, size - offset)
        piece = content.read_at(offset, length)
        if len(piece) < length:
            raise ArchiveError(
                f"cannot write {location}: its source ended after {offset + len(piece):,} of "
                f"{size:,} bytes. Check that no other program changes the source"
            )
        yield piece
