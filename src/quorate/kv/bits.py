"""The commands on the bits of strings. The first bit is the highest one of the first byte."""

import operator
from collections.abc import Callable
from functools import reduce

from quorate.kv.definition import Family
from quorate.kv.errors import CommandError
from quorate.kv.keyspace import Call
from quorate.kv.replies import Reply
from quorate.kv.strings import string_in
from quorate.kv.syntax import parse_integer

BITS = Family("bitmap", "Bits of strings")

_OPERATIONS: dict[bytes, Callable[[int, int], int]] = {
    b"AND": operator.and_,
    b"OR": operator.or_,
    b"XOR": operator.xor,
}


MAX_WORK = 4 * 1024 * 1024
"""Commands that look at more bytes are refused, for others wait meanwhile."""
_BYTES_PER_STEP = 32


def _check_work(call: Call, size: int) -> None:
    if size > MAX_WORK:
        raise CommandError(f"this looks at {size} bytes, and at most {MAX_WORK} are allowed")
    if call.is_scripted:
        call.spend(size // _BYTES_PER_STEP)


def parse_offset(call: Call, offset: bytes, unit: int = 1) -> int:
    """Returns the number of a bit, or of a group of `unit` bits, that a string can have."""
    try:
        number = parse_integer(offset)
    except CommandError:
        number = -1
    if not 0 <= unit * number < 8 * call.keyspace.max_value_bytes:
        raise CommandError("bit offset is not an integer or out of range")
    return number


def _place(call: Call, offset: bytes) -> tuple[int, int]:
    """Returns the byte that has a bit, and the value of the bit in it."""
    number = parse_offset(call, offset)
    return number // 8, 0x80 >> number % 8


@BITS.command("GETBIT key offset", "readonly fast", "One bit; 0 behind the end.", level=2)
def getbit(call: Call, key: bytes, offset: bytes) -> Reply:
    position, mask = _place(call, offset)
    value = string_in(call, key) or b""
    return int(position < len(value) and value[position] & mask > 0)


@BITS.command(
    "SETBIT key offset value",
    "write denyoom",
    "Sets one bit to 0 or 1, in a string that grows to have it. Answers the old bit.",
    level=2,
    keys="rw",
)
def setbit(call: Call, key: bytes, offset: bytes, value: bytes) -> Reply:
    position, mask = _place(call, offset)
    if value not in {b"0", b"1"}:
        raise CommandError("bit is not an integer or out of range")
    string_in(call, key)
    string = call.database.growing(key, position + 1, [(position, position + 1)])
    old = string[position]
    string[position] = old | mask if value == b"1" else old & ~mask
    return int(old & mask > 0)


def _range(length: int, words: tuple[bytes, ...]) -> tuple[int, int]:
    """Returns the first bit of a range, and the one behind the last."""
    start = parse_integer(words[0]) if words else 0
    end = parse_integer(words[1]) if len(words) > 1 else -1
    unit = words[2].upper() if len(words) > 2 else b"BYTE"
    if unit not in {b"BYTE", b"BIT"}:
        raise CommandError("syntax error")
    bits = 1 if unit == b"BIT" else 8
    units = 8 * length // bits
    start, end = (max(0, at + units if at < 0 else at) for at in (start, end))
    return bits * start, bits * min(end + 1, units)


def _bits(call: Call, value: bytes | bytearray, start: int, end: int) -> int:
    """Returns the bits from `start` to before `end` as an integer."""
    if start >= end:
        return 0
    _check_work(call, (end - start) // 8)
    number = int.from_bytes(value[start // 8 : -(-end // 8)])
    return number >> -end % 8 & (1 << end - start) - 1


@BITS.command(
    "BITCOUNT key [start end [BYTE | BIT]]",
    "readonly",
    "How many bits are 1, in a range of bytes or bits. Negative positions count from the end.",
    level=2,
    is_slow=True,
)
def bitcount(call: Call, key: bytes, *words: bytes) -> Reply:
    if len(words) == 1:
        raise CommandError("syntax error")
    value = string_in(call, key) or b""
    return _bits(call, value, *_range(len(value), words)).bit_count()


@BITS.command(
    "BITPOS key bit [start [end [BYTE | BIT]]]",
    "readonly",
    "The position of the first bit that is 0 or 1, in a range of bytes or bits; -1 if there is "
    "none. Without an end, the bits behind the string are 0.",
    level=2,
    is_slow=True,
)
def bitpos(call: Call, key: bytes, bit: bytes, *words: bytes) -> Reply:
    if parse_integer(bit) not in {0, 1}:
        raise CommandError("The bit argument must be 1 or 0.")
    value = string_in(call, key)
    if value is None:
        return -1 if bit == b"1" else 0
    start, end = _range(len(value), words)
    if start >= end:
        return -1
    found = _bits(call, value, start, end)
    if bit == b"0":
        found ^= (1 << end - start) - 1
    if found:
        return end - found.bit_length()
    return end if bit == b"0" and len(words) < 2 else -1


@BITS.command(
    "BITOP operation destkey key [key ...]",
    "write denyoom",
    "Sets a key to the AND, OR or XOR of the bits of strings, or to the NOT of one. Shorter ones "
    "are filled up with 0. Answers the length in bytes.",
    level=2,
    keys="w r",
)
def bitop(call: Call, operation: bytes, destination: bytes, *keys: bytes) -> Reply:
    name = operation.upper()
    if name not in _OPERATIONS and name != b"NOT":
        raise CommandError("syntax error")
    if name == b"NOT" and len(keys) > 1:
        raise CommandError("BITOP NOT must be called with a single source key.")
    values = [string_in(call, key) or b"" for key in keys]
    _check_work(call, sum(map(len, values)))
    length = max(map(len, values))
    if call.is_scripted:  # short strings are filled up
        call.spend(length * (len(values) - 1) // _BYTES_PER_STEP)
    numbers = [int.from_bytes(value) << 8 * (length - len(value)) for value in values]
    if name == b"NOT":
        numbers.append((1 << 8 * length) - 1)
    if length:
        result = reduce(_OPERATIONS.get(name, operator.xor), numbers)
        call.database.set(destination, result.to_bytes(length))
    else:
        call.database.delete(destination)
    return length
