"""The price of strings that Lua's hash function cannot tell apart (`luaS_newlstr`).

Lua keeps one copy of each string, and compares a new one with all that have its hash. It hashes
only some bytes of a string of 32 bytes or more, so records that differ in a counter often share a
hash.
"""

from typing import Final
from zlib import crc32

HASHED_BYTES: Final = 32
MAX_SAMPLED_BYTES: Final = 128 * 1024
_HUGE_BYTES_PER_UNIT: Final = 256
_COUNT_UNITS: Final = 30
_COUNTED_BYTES_PER_UNIT: Final = 32
_PAIR_BYTES: Final = 128
_COMPARED_BYTES_PER_UNIT: Final = 1024


class SimilarStrings:
    """The long strings of one run.

    Args:
        counts_huge: whether strings above 128 KiB count. Level 6 cannot pay for many of them.
    """

    def __init__(self, *, counts_huge: bool) -> None:
        self._counts_huge = counts_huge
        # By length and hashed bytes. Most strings are alone, and a set would take 200 bytes.
        self._checksums: dict[bytes, int | set[int]] = {}
        self._huge_bytes: dict[int, int] = {}

    def add(self, text: bytes) -> int:
        """Returns the units for making a string."""
        size = len(text)
        if size < HASHED_BYTES:
            return 0
        if size > MAX_SAMPLED_BYTES:
            return self.add_huge(size) if self._counts_huge else 0
        comparing = self.note(text)[0] * (_PAIR_BYTES + size) // _COMPARED_BYTES_PER_UNIT
        return _COUNT_UNITS + size // _COUNTED_BYTES_PER_UNIT + comparing

    def note(self, text: bytes) -> tuple[int, bool]:
        """Returns how many strings have the hash of this one, and whether it is new."""
        size = len(text)
        step = size // HASHED_BYTES + 1
        key, checksum = size.to_bytes(3) + text[: step - 2 : -step], crc32(text)
        similar = self._checksums.get(key)
        if similar is None or similar == checksum:
            self._checksums[key] = checksum
            return 1, similar is None
        if isinstance(similar, int):
            similar = self._checksums[key] = {similar}
        is_new = checksum not in similar
        similar.add(checksum)
        return len(similar), is_new

    def add_huge(self, size: int) -> int:
        """Like `add`, for a string that is too long to look at: all of equal length count."""
        earlier = self._huge_bytes.get(size, 0)
        self._huge_bytes[size] = earlier + size
        return earlier // _HUGE_BYTES_PER_UNIT

    def clear(self) -> None:
        self._huge_bytes.clear()
        self._checksums.clear()
