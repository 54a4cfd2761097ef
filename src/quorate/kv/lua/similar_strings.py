"""Charges scripts for strings that collide in Lua's string hash (`luaS_newlstr`).

Lua interns strings, so it compares each new string with all existing strings that have the same
hash. For a string of 32 bytes or more, it hashes only a sample of the bytes. Records that differ
only in a counter therefore often collide. Such strings are called *similar* here. Redis's own
build of Lua hashes all bytes.

The work grows quadratically with the number of similar strings that a script holds at once. The
default ceiling allows about 30,000 strings of 3 KB, or 80,000 of 400 bytes.
"""

from typing import Any, Final
from zlib import crc32

HASHED_BYTES: Final = 32
MAX_SAMPLED_BYTES: Final = 128 * 1024
_HUGE_BYTES_PER_UNIT: Final = 256
_COUNT_UNITS: Final = 30
_COUNTED_BYTES_PER_UNIT: Final = 32
_PAIR_BYTES: Final = 128
_COMPARED_BYTES_PER_UNIT: Final = 1024
_FEW_SIMILAR: Final = 32
_PREFIX_PAIR_BYTES: Final = 96
_PREFIX_BYTES_PER_UNIT: Final = 192
_crc32: Final = crc32  # compiled code looks other globals up by name


def _common_prefix(text: bytes, other: bytes) -> int:
    """Estimates the bytes `memcmp` reads in two equal-length strings, up to an eighth too high."""
    low, high = 0, len(text)
    for _ in range(3):
        middle = (low + high) // 2
        if text.startswith(other[:middle]):
            low = middle
        else:
            high = middle
    return high


def _sampling(size: int) -> tuple[bytes, slice]:
    step = size // HASHED_BYTES + 1
    return size.to_bytes(3), slice(None, step - 2, -step)


_SAMPLINGS: Final = [_sampling(size) for size in range(512)]


def _hashed_bytes(text: bytes) -> bytes:
    size = len(text)
    length, places = _SAMPLINGS[size] if size < len(_SAMPLINGS) else _sampling(size)
    whole: Any = text  # mypyc assumes that any index into bytes is an integer
    sampled: bytes = whole[places]
    return length + sampled


class SimilarStrings:
    """Tracks the long strings created during one script run.

    Args:
        counts_huge: whether strings above 128 KiB count. Level 6's budget allows only a few.
        prices_prefixes: whether a comparison is priced by the length of the common prefix. Earlier
            levels charge too little for strings that differ only near their ends.
    """

    def __init__(self, *, counts_huge: bool, prices_prefixes: bool) -> None:
        self._counts_huge = counts_huge
        self._prices_prefixes = prices_prefixes
        self._compared_units = self._forgotten_units = 0
        self._samples: dict[bytes, bytes] = {}  # one sample for each hash with many strings
        # Keyed by length and hashed bytes. Most strings have no collision and are stored as a
        # single checksum, because a set would take 200 bytes.
        self._checksums: dict[bytes, int | set[int]] = {}
        self._kept: dict[bytes, int | set[int]] = {}  # the strings found by the last survey
        self._huge_bytes: dict[int, int] = {}

    def add(self, text: bytes) -> int:
        """Records a string, and returns the price of creating it."""
        size = len(text)
        if size < HASHED_BYTES:
            return 0
        if size > MAX_SAMPLED_BYTES:
            return self.add_huge(size) if self._counts_huge else 0
        key = _hashed_bytes(text)
        similar = self._note(key, _crc32(text))[0]
        kept = self._kept.get(key) if self._kept else None
        if isinstance(kept, set):
            similar += len(kept)
        if similar > _FEW_SIMILAR and self._prices_prefixes:
            prefix = _common_prefix(text, self._samples.setdefault(key, text))
            comparing = similar * (_PREFIX_PAIR_BYTES + prefix) // _PREFIX_BYTES_PER_UNIT
            self._compared_units += comparing
        else:
            comparing = similar * (_PAIR_BYTES + size) // _COMPARED_BYTES_PER_UNIT
        return _COUNT_UNITS + size // _COUNTED_BYTES_PER_UNIT + comparing

    def compared_units(self) -> tuple[int, int]:
        """Returns the price of comparing many strings since `forget_new`, and since `clear`."""
        return self._compared_units - self._forgotten_units, self._compared_units

    def keep(self) -> None:
        """Makes the present strings outlast `forget_new`."""
        self._kept, self._checksums = self._checksums, {}

    def forget_new(self) -> None:
        self._checksums.clear()
        self._forgotten_units = self._compared_units

    def note(self, text: bytes) -> tuple[int, bool]:
        """Returns how many strings have the hash of this one, and whether it is new."""
        return self._note(_hashed_bytes(text), _crc32(text))

    def _note(self, key: bytes, checksum: int) -> tuple[int, bool]:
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
        """Like `add`, for a string too long to examine. All of equal length count as similar."""
        earlier = self._huge_bytes.get(size, 0)
        self._huge_bytes[size] = earlier + size
        return earlier // _HUGE_BYTES_PER_UNIT

    def clear(self) -> None:
        self._huge_bytes.clear()
        self._checksums.clear()
        self._samples.clear()
        self._kept.clear()
        self._compared_units = self._forgotten_units = 0
