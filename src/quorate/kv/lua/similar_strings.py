"""The price of strings that Lua's hash function cannot tell apart (`luaS_newlstr`).

Lua keeps one copy of each string, and compares a new one with all that have its hash. Of a string
of 32 bytes or more it hashes only some bytes, so records that differ in a counter often share one.
"""

from typing import Final
from zlib import crc32

_HASHED_BYTES: Final = 32
_MAX_BYTES: Final = 128 * 1024  # a run cannot pay for many longer ones
_COUNT_UNITS: Final = 30
_COUNTED_BYTES_PER_UNIT: Final = 32
_PAIR_BYTES: Final = 128
_COMPARED_BYTES_PER_UNIT: Final = 1024


class SimilarStrings:
    """The long strings of one run."""

    def __init__(self) -> None:
        self._checksums: dict[tuple[int, bytes], set[int]] = {}

    def add(self, text: bytes) -> int:
        """Returns the units for making a string."""
        size = len(text)
        if not _HASHED_BYTES <= size <= _MAX_BYTES:
            return 0
        step = size // _HASHED_BYTES + 1
        similar = self._checksums.setdefault((size, text[: step - 2 : -step]), set())
        similar.add(crc32(text))
        comparing = len(similar) * (_PAIR_BYTES + size) // _COMPARED_BYTES_PER_UNIT
        return _COUNT_UNITS + size // _COUNTED_BYTES_PER_UNIT + comparing

    def clear(self) -> None:
        self._checksums.clear()
