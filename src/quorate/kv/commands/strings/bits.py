"""Bitmap commands. Bit 0 is the most significant bit of a string's first byte."""

import operator
from collections.abc import Callable, Iterator
from functools import reduce

from quorate.kv.commands.strings.basic import (
    check_room,
    length_of,
    lengthened,
    string_in,
    strings_in,
)
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.values import String, joined
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.old_levels import caps, prices
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import in_parts, pause_point

BITS = Family("bitmap")

_OPERATIONS: dict[bytes, Callable[[int, int], int]] = {
    b"AND": operator.and_,
    b"OR": operator.or_,
    b"XOR": operator.xor,
}


_PART_BYTES = 64 * 1024
"""This much of a string is turned into an integer at a time."""
_UNIFORM = (bytes(_PART_BYTES), b"\xff" * _PART_BYTES)
_CONVERTED_PER_STEP = 48
"""Bytes converted to or from an integer per step."""
_OPERAND_STEPS = 8
_OPERANDS_PER_PART = 16


def parse_offset(context: Context, offset: bytes, unit: int = 1) -> int:
    """Parses an offset in units of `unit` bits. It must lie within the maximum string size."""
    try:
        number = parse_integer(offset)
    except RefusedError:
        number = -1
    if not 0 <= unit * number < 8 * context.keyspace.max_value_bytes:
        raise RefusedError("bit offset is not an integer or out of range")
    return number


def _byte_and_mask(context: Context, offset: bytes) -> tuple[int, int]:
    """Returns the position of the byte that holds a bit, and the bit's mask."""
    number = parse_offset(context, offset)
    return number // 8, 0x80 >> number % 8


@BITS.command(
    "GETBIT key offset", "readonly fast", "Returns one bit; 0 past the end of the string.", level=2
)
def getbit(context: Context, key: bytes, offset: bytes) -> Reply:
    position, mask = _byte_and_mask(context, offset)
    value = string_in(context, key) or b""
    return int(position < len(value) and value[position] & mask > 0)


@BITS.command(
    "SETBIT key offset value",
    "write denyoom",
    "Sets one bit to 0 or 1, extending the string if necessary. Returns the old bit.",
    level=2,
    keys="rw",
)
def setbit(context: Context, key: bytes, offset: bytes, value: bytes) -> Reply:
    position, mask = _byte_and_mask(context, offset)
    if value not in {b"0", b"1"}:
        raise RefusedError("bit is not an integer or out of range")
    before = string_in(context, key)
    grows = position >= len(before or b"")
    old = 0 if before is None or grows else before[position]
    new = old | mask if value == b"1" else old & ~mask
    is_change = grows or new != old
    if is_change or context.level < Since.UNCHANGED_KEYS:
        lengthened(context, key, before, position + 1, [(position, position + 1)])[position] = new
    if is_change:
        context.notify(EventClass.STRING, b"setbit", key)
    return int(old & mask > 0)


def _range(length: int, arguments: tuple[bytes, ...]) -> tuple[int, int]:
    """Returns the first bit of a range, and the first bit after it."""
    start = parse_integer(arguments[0]) if arguments else 0
    end = parse_integer(arguments[1]) if len(arguments) > 1 else -1
    unit = arguments[2].upper() if len(arguments) > 2 else b"BYTE"
    if unit not in {b"BYTE", b"BIT"}:
        raise syntax_error()
    bits = 1 if unit == b"BIT" else 8
    units = 8 * length // bits
    start, end = (max(0, at + units if at < 0 else at) for at in (start, end))
    return bits * start, bits * min(end + 1, units)


def _check_range(context: Context, arguments: tuple[bytes, ...]) -> None:
    """Rejects an invalid range, regardless of what the key holds."""
    if context.level >= Since.REDIS_7_4:
        _range(0, arguments)


def _is_reversed_from_end(arguments: tuple[bytes, ...]) -> bool:
    """Whether both bounds are negative and reversed.

    Such a range is empty, even if `_range` clamps both bounds to the first position.
    """
    return bool(arguments) and parse_integer(arguments[1]) < parse_integer(arguments[0]) < 0


def _parts(context: Context, start: int, end: int) -> Iterator[tuple[int, int]]:
    """Cuts a range of bits into shorter ones, with pause points between them."""
    if start < end:
        caps.check_bits(context, (end - start) // 8)
        prices.spend_on_bits(context, (end - start) // 8)
    while start < end:
        stop = min(end, 8 * (start // 8 + _PART_BYTES))
        yield start, stop
        start = stop
        if start < end:
            pause_point()


def _bits(value: String, start: int, end: int) -> int:
    """Returns the bits from `start` to before `end` as an integer."""
    number = int.from_bytes(value[start // 8 : -(-end // 8)])
    if start % 8 or end % 8:
        return number >> -end % 8 & (1 << end - start) - 1
    return number


@BITS.command(
    "BITCOUNT key [start end [BYTE | BIT]]",
    "readonly",
    "Counts the set bits in a range of bytes or bits. Negative positions count from the end.",
    level=2,
    is_slow=True,
)
def bitcount(context: Context, key: bytes, *arguments: bytes) -> Reply:
    if len(arguments) == 1:
        raise syntax_error()
    _check_range(context, arguments)
    value = string_in(context, key) or b""
    start, end = _range(len(value), arguments)
    if context.level >= Since.CORRECTED_REPLIES and _is_reversed_from_end(arguments):
        return 0
    context.spend(max(0, end - start) // 8 // _CONVERTED_PER_STEP)
    return sum(_bits(value, first, stop).bit_count() for first, stop in _parts(context, start, end))


@BITS.command(
    "BITPOS key bit [start [end [BYTE | BIT]]]",
    "readonly",
    "Returns the position of the first 0 or 1 bit in a range of bytes or bits; -1 if there is "
    "none. Without `end`, bits past the end of the string count as 0.",
    level=2,
    is_slow=True,
)
def bitpos(context: Context, key: bytes, bit: bytes, *arguments: bytes) -> Reply:
    if parse_integer(bit) not in {0, 1}:
        raise RefusedError("The bit argument must be 1 or 0.")
    _check_range(context, arguments)
    value = string_in(context, key)
    if value is None:
        return -1 if bit == b"1" else 0
    start, end = _range(len(value), arguments)
    if start >= end:
        return -1
    skipped = _UNIFORM[bit == b"0"]
    for first, stop in _parts(context, start, end):
        size = (stop - first) // 8
        context.spend(size // COPIED_PER_STEP)
        if value.startswith(skipped, first // 8):
            continue
        context.spend(size // _CONVERTED_PER_STEP)
        found = _bits(value, first, stop)
        if bit == b"0":
            found ^= (1 << stop - first) - 1
        if found:
            return stop - found.bit_length()
    return end if bit == b"0" and len(arguments) < 2 else -1


@BITS.command(
    "BITOP operation destkey key [key ...]",
    "write denyoom",
    "Stores the bitwise AND, OR or XOR of several strings, or the NOT of one string. Shorter "
    "strings are padded with zeros. Returns the result's length in bytes.",
    level=2,
    is_slow=True,
    keys="w r",
)
def bitop(context: Context, operation: bytes, destination: bytes, *keys: bytes) -> Reply:
    name = operation.upper()
    if name not in _OPERATIONS and name != b"NOT":
        raise syntax_error()
    if name == b"NOT" and len(keys) > 1:
        raise RefusedError("BITOP NOT must be called with a single source key.")
    strings = strings_in(context, keys, is_strict=True)
    values = [string for part in in_parts(strings) for string in part if string]
    length = max(max(map(len, part), default=0) for part in in_parts(values))
    size = length_of(values)
    context.spend(_OPERAND_STEPS * len(values) + (size + length) // _CONVERTED_PER_STEP)
    caps.check_bits(context, size)
    prices.spend_on_bitop(context, size, padded=length * (len(keys) - 1))
    if not length:
        context.delete(destination)
        return 0
    check_room(context, destination, length)
    if name == b"AND" and len(values) < len(keys):
        values = []
    context.database.set(destination, joined(_combined(name, values, length), length))
    context.notify(EventClass.STRING, b"set", destination)
    return length


def _combined(name: bytes, values: list[String], length: int) -> Iterator[bytes]:
    """Yields the result of `BITOP` in chunks. Trailing zeros may be omitted.

    Chunks are converted to little-endian integers, so shorter strings need no padding.
    """
    operation = _OPERATIONS[b"XOR" if name == b"NOT" else name]
    for start in range(0, length, _PART_BYTES):
        if not values:
            return
        stop = min(start + _PART_BYTES, length)
        # Combine operands of similar length first, so that each costs only its own length.
        by_magnitude: dict[int, int] = {}
        longer: list[String] = []
        for part in in_parts(values, _OPERANDS_PER_PART):
            for value in part:
                piece = value[start:stop]
                number, magnitude = int.from_bytes(piece, "little"), len(piece).bit_length()
                if magnitude in by_magnitude:
                    number = operation(by_magnitude[magnitude], number)
                by_magnitude[magnitude] = number
                if len(value) > stop:
                    longer.append(value)
        result = reduce(operation, by_magnitude.values())
        if name == b"NOT":
            result ^= (1 << 8 * (stop - start)) - 1
        yield result.to_bytes(stop - start, "little")
        values = [] if name == b"AND" and len(longer) < len(values) else longer
