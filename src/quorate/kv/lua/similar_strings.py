"""The price of strings that Lua's hash function cannot tell apart (`luaS_newlstr`).

Lua keeps one copy of each string, and compares a new one with all that have its hash. It hashes
only some bytes of a string of 32 bytes or more, so records that differ in a counter often share a
hash.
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


def _common_prefix(text: bytes, other: bytes) -> int:
    """Returns how many bytes `memcmp` reads of two strings of one length, up to an eighth more."""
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
    whole: Any = text  # mypyc takes any index of bytes for an integer
    sampled: bytes = whole[places]
    return length + sampled


class SimilarStrings:
    """The long strings of one run.

    Args:
        counts_huge: whether strings above 128 KiB count. Level 6 cannot pay for many of them.
        prices_prefixes: whether a comparison costs what two strings have in common. The price of
            earlier levels is too low for strings that differ only near their ends.
    """

    def __init__(self, *, counts_huge: bool, prices_prefixes: bool) -> None:
        self._counts_huge = counts_huge
        self._prices_prefixes = prices_prefixes
        self._compared_units = self._forgotten_units = 0
        self._samples: dict[bytes, bytes] = {}  # one string for each hash that has many
        # By length and hashed bytes. Most strings are alone, and a set would take 200 bytes.
        self._checksums: dict[bytes, int | set[int]] = {}
        self._kept: dict[bytes, int | set[int]] = {}  # those that the last survey has found
        self._huge_bytes: dict[int, int] = {}

    def add(self, text: bytes) -> int:
        """Returns the units for making a string."""
        size = len(text)
        if size < HASHED_BYTES:
            return 0
        if size > MAX_SAMPLED_BYTES:
            return self.add_huge(size) if self._counts_huge else 0
        key = _hashed_bytes(text)
        similar = self._note(key, crc32(text))[0]
        kept = self._kept.get(key)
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
        return self._note(_hashed_bytes(text), crc32(text))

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
        """Like `add`, for a string that is too long to look at: all of equal length count."""
        earlier = self._huge_bytes.get(size, 0)
        self._huge_bytes[size] = earlier + size
        return earlier // _HUGE_BYTES_PER_UNIT

    def clear(self) -> None:
        self._huge_bytes.clear()
        self._checksums.clear()
        self._samples.clear()
        self._kept.clear()
        self._compared_units = self._forgotten_units = 0
