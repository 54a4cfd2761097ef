"""`LCS`, which finds the longest common subsequence of two strings.

Let `length(i, j)` be the LCS length for the first `i` bytes of one string and the first `j` bytes
of the other. The row of lengths for one `i` is stored as an integer, in which bit `j` is 0 where
the length grows from `j` to `j + 1`. Computing a row then takes a few big-integer operations
(Hyyro, 2004) instead of a loop over the other string.
"""

from collections.abc import Iterator

from quorate.kv.data.values import String, frozen
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.errors import RefusedError
from quorate.kv.old_levels import caps
from quorate.protocol.replies import Reply
from quorate.slices import pause_point

SUBSEQUENCES = Family("string")

_MAX_CELLS = 128 * 1024 * 1024
"""The limit on the product of both lengths, as in Redis. The rows take one bit for each cell."""

_BYTE_STEPS = 8
_CELLS_PER_STEP = 128
_LETTER_STEPS = 20
_TRANSLATED_PER_STEP = 16
_PART_BYTES = 256 * 1024
_CELLS_PER_PAUSE = 1024 * 1024
_MOVES_PER_PAUSE = 1_024

Match = tuple[int, int, int]
"""Where a run of common bytes begins in each string, and its length."""


def _position_bits(letter: int, string: bytes) -> int:
    """Returns an integer in which bit `j` is set if byte `j` of the string is `letter`."""
    digits = b"0" * letter + b"1" + b"0" * (255 - letter)
    packed = bytearray()
    for start in range(0, len(string), _PART_BYTES):
        pause_point()
        part = string[start : start + _PART_BYTES]
        packed += int(part[::-1].translate(digits), 2).to_bytes(-(-len(part) // 8), "little")
    return int.from_bytes(packed, "little")


def _rows(one: bytes, other: bytes) -> tuple[bytearray, int]:
    """Returns the rows from `i = 1` on, each in whole bytes, and the length of the result."""
    shorter = min(one, other, key=len)
    position_bits = {
        byte: _position_bits(byte, other) for byte in {*shorter} if byte in one and byte in other
    }
    row = all_bits = (1 << len(other)) - 1
    row_bytes = -(-len(other) // 8)
    rows, per_pause = bytearray(), 1 + _CELLS_PER_PAUSE // (len(other) + _MOVES_PER_PAUSE)
    for start in range(0, len(one), per_pause):
        pause_point()
        for byte in one[start : start + per_pause]:
            common = row & position_bits.get(byte, 0)
            row = (row + common | row - common) & all_bits
            rows += row.to_bytes(row_bytes, "little")
    return rows, len(other) - row.bit_count()


def _pay(context: Context, one: int, other: int) -> None:
    """Charges for strings of these lengths, or rejects them as too long."""
    caps.check_lcs(context, one, other)
    if one * other > _MAX_CELLS:
        raise RefusedError(f"LCS takes strings with a product of both lengths up to {_MAX_CELLS}")
    letter_steps = min(256, one, other) * (_LETTER_STEPS + other // _TRANSLATED_PER_STEP)
    context.spend(_BYTE_STEPS * (one + other) + one * other // _CELLS_PER_STEP + letter_steps)


def _matches(one: bytes, other: bytes, rows: bytearray) -> Iterator[Match]:
    """Yields the runs of common bytes, last first. It breaks ties as Redis does."""
    i, j = len(one), len(other)
    row_bytes = -(-j // 8)
    count = 0
    while i > 0 and j > 0:
        if (i + j) % _MOVES_PER_PAUSE < 2:
            pause_point()
        if one[i - 1] == other[j - 1]:
            i, j, count = i - 1, j - 1, count + 1
            continue
        if count:
            yield i, j, count
            count = 0
        if rows[(i - 1) * row_bytes + (j - 1) // 8] >> (j - 1) % 8 & 1:
            j -= 1  # dropping this byte of `other` leaves the length unchanged
        else:
            i -= 1
    if count:
        yield i, j, count


@SUBSEQUENCES.command(
    "LCS key1 key2 [LEN] [IDX] [MINMATCHLEN count] [WITHMATCHLEN]",
    "readonly",
    "Returns the longest common subsequence of two strings. LEN returns its length instead, and "
    "IDX its positions in both strings.",
    level=3,
    is_slow=True,
)
def lcs(context: Context, key1: bytes, key2: bytes) -> Reply:
    values = [context.database.get(key) or b"" for key in (key1, key2)]
    strings = [value for value in values if isinstance(value, String)]
    if len(strings) < len(values):
        raise RefusedError("The specified keys must contain string values")
    options = context.options
    if "LEN" in options and "IDX" in options:
        raise RefusedError("If you want both the length and indexes, please just use IDX.")
    if not all(strings):
        strings = [b"", b""]
    _pay(context, *map(len, strings))
    one, other = map(frozen, strings)
    rows, length = _rows(one, other)
    if "LEN" in options:
        return length
    matches = [*_matches(one, other, rows)]
    if "IDX" not in options:
        return b"".join([one[i : i + count] for i, _, count in reversed(matches)])
    shortest = options.get("MINMATCHLEN", 0)
    assert isinstance(shortest, int)
    found: list[Reply] = [
        [[i, i + count - 1], [j, j + count - 1], *([count] if "WITHMATCHLEN" in options else [])]
        for i, j, count in matches
        if count >= shortest
    ]
    return {"matches": found, "len": length}
