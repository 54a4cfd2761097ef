"""Decodes the formats in which Redis packs a small collection into a single string.

Each format is described at the top of its Redis source file: `listpack.c`, `ziplist.c`, `zipmap.c`
and `intset.c`. Numbers are yielded as decimal strings, as the server would return them.
"""

import struct
from collections.abc import Iterator

_END = 0xFF
_UNCOUNTED = 0xFFFF
_LONG = 0xFE
"""In a ziplist or zipmap: a length of four bytes follows."""

_LISTPACK_HEADER = struct.Struct("<IH")
_LISTPACK_INTEGER_BYTES = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}
_ZIPLIST_HEADER = struct.Struct("<I4xH")
_ZIPLIST_INTEGER_BYTES = {0xFE: 1, 0xC0: 2, 0xF0: 3, 0xD0: 4, 0xE0: 8}
_INTSET_HEADER = struct.Struct("<II")
_INTSET_FORMATS = {2: "<h", 4: "<i", 8: "<q"}


class PackingError(Exception):
    """A packed collection is malformed."""


def listpack(data: bytes) -> Iterator[bytes]:
    """Yields the entries of a listpack (since Redis 7.0)."""
    expected = _count(data, _LISTPACK_HEADER, "listpack")
    position, end, count = _LISTPACK_HEADER.size, len(data) - 1, 0
    while position < end:
        first = data[position]
        if first < 0x80:
            size, entry = 1, b"%d" % first
        elif first < 0xC0:
            size = 1 + (first & 0x3F)
            entry = data[position + 1 : position + size]
        else:
            size, entry = _long_listpack_entry(data, position)
        position += size
        # An entry ends with its size, seven bits in a byte. For some sizes, such as 16,383, Redis
        # writes a zero before it.
        if size < 0x80:
            position += 1
        elif position < end:
            position += (size.bit_length() + 6) // 7 + (data[position] == 0)
        else:
            position = end + 1
        if position > end:
            raise PackingError("an entry reaches beyond its listpack")
        count += 1
        yield entry
    _check_count(count, expected, "listpack")


def _long_listpack_entry(data: bytes, position: int) -> tuple[int, bytes]:
    """Returns the size and content of an entry whose header is longer than one byte."""
    first = data[position]
    if first < 0xE0:
        number = (first & 0x1F) << 8 | data[position + 1]
        return 2, b"%d" % (number - 0x2000 if number >= 0x1000 else number)
    if first < 0xF0:
        size = 2 + ((first & 0x0F) << 8 | data[position + 1])
        return size, data[position + 2 : position + size]
    if first == 0xF0:
        size = 5 + int.from_bytes(data[position + 1 : position + 5], "little")
        return size, data[position + 5 : position + size]
    if first not in _LISTPACK_INTEGER_BYTES:
        raise PackingError(f"no entry of a listpack begins with the byte {first}")
    size = 1 + _LISTPACK_INTEGER_BYTES[first]
    return size, _digits(data[position + 1 : position + size])


def ziplist(data: bytes) -> Iterator[bytes]:
    """Yields the entries of a ziplist (before Redis 7.0)."""
    expected = _count(data, _ZIPLIST_HEADER, "ziplist")
    position, end, count = _ZIPLIST_HEADER.size, len(data) - 1, 0
    while position < end:
        position += 5 if data[position] == _LONG else 1  # skip the previous entry's size
        if position >= end:
            raise PackingError("an entry reaches beyond its ziplist")
        size, entry = _ziplist_entry(data, position)
        position += size
        if position > end:
            raise PackingError("an entry reaches beyond its ziplist")
        count += 1
        yield entry
    _check_count(count, expected, "ziplist")


def _ziplist_entry(data: bytes, position: int) -> tuple[int, bytes]:
    """Returns an entry's size, counted from its encoding byte, and its content."""
    first = data[position]
    if first in _ZIPLIST_INTEGER_BYTES:
        size = 1 + _ZIPLIST_INTEGER_BYTES[first]
        return size, _digits(data[position + 1 : position + size])
    if 0xF1 <= first <= 0xFD:
        return 1, b"%d" % (first - 0xF1)
    if first < 0x40:
        start, length = 1, first
    elif first < 0x80:
        start, length = 2, (first & 0x3F) << 8 | data[position + 1]
    elif first < 0xC0:
        start, length = 5, int.from_bytes(data[position + 1 : position + 5])
    else:
        raise PackingError(f"no entry of a ziplist begins with the byte {first}")
    return start + length, data[position + start : position + start + length]


def zipmap(data: bytes) -> Iterator[bytes]:
    """Yields a zipmap's fields and values alternately (before Redis 2.6)."""
    if len(data) < 2 or data[-1] != _END:
        raise PackingError("a zipmap has no end")
    position, end, is_value = 1, len(data) - 1, False
    while position < end:
        length, start = data[position], position + 1
        if length == _LONG:
            length, start = int.from_bytes(data[start : start + 4], "little"), start + 4
        unused = 0
        if is_value:
            unused, start = int.from_bytes(data[start : start + 1]), start + 1
        position = start + length + unused
        if position > end:
            raise PackingError("an entry reaches beyond its zipmap")
        yield data[start : start + length]
        is_value = not is_value


def intset(data: bytes) -> Iterator[bytes]:
    """Yields the members of a set of integers."""
    if len(data) < _INTSET_HEADER.size:
        raise PackingError("an intset is too short")
    width, count = _INTSET_HEADER.unpack_from(data)
    if width not in _INTSET_FORMATS or len(data) != _INTSET_HEADER.size + width * count:
        raise PackingError("an intset has another size than its header says")
    for (number,) in struct.iter_unpack(_INTSET_FORMATS[width], data[_INTSET_HEADER.size :]):
        yield b"%d" % number


def _digits(number: bytes) -> bytes:
    return b"%d" % int.from_bytes(number, "little", signed=True)


def _count(data: bytes, header: struct.Struct, name: str) -> int:
    """Checks the header and the end, and returns the number of entries that the header states."""
    if len(data) <= header.size or data[-1] != _END:
        raise PackingError(f"a {name} has no end")
    size, count = header.unpack_from(data)
    if size != len(data):
        raise PackingError(f"a {name} has another size than its header says")
    return int(count)


def _check_count(count: int, expected: int, name: str) -> None:
    if expected not in (count, _UNCOUNTED):
        raise PackingError(f"a {name} has {count} entries, and its header says {expected}")
