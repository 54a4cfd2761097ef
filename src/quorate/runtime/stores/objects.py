"""Checks on object names and content that all object stores share.

A store's listings omit files and keys with invalid names.
"""

import re
from collections.abc import Iterator

from quorate.archive.object_store import ArchiveError
from quorate.storage.disk import Readable

_PART = r"(?![./])[ -.0-~]+"
_NAME = re.compile(rf"{_PART}(?:/{_PART})*")


def is_name(name: str) -> bool:
    """Whether the name is printable ASCII, with no component that is empty or starts with a dot."""
    return _NAME.fullmatch(name) is not None


def is_directory(directory: str) -> bool:
    """Whether `directory` is a name with a trailing slash, or empty (meaning the whole store)."""
    return not directory or (directory.endswith("/") and is_name(directory[:-1]))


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
