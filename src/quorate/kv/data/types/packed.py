"""Stores a small hash, set, sorted set or list in one immutable string (since level 9).

Commands search this string without decoding it, and each change builds a new string. Snapshots and
rollback can therefore share the old one, and a rarely used key is as fast as a hot key. There is
no cache of unpacked keys. It would need its own memory budget, and would have to be written back
for snapshots and rollback.

A member consists of one string, or of two in a hash. The data has up to four areas:

    fingerprints   one byte per member: the low byte of its name's CRC-32. A list has none.
    lengths        one byte per string: the low byte of its length.
    high lengths   the high bytes of the lengths, only if some string has more than 255 bytes.
    content        the strings.

A lookup searches the fingerprints, and adds up lengths to find the candidate's *offset* in the
data. Stored offsets would need two bytes each, and most of them would change with every write.

A hash with expiring fields has the layout `EXPIRING_HASH` (since level 11). Its data is that of a
hash, followed by each field's deadline and then the earliest one, as little-endian 64-bit numbers.
Only the functions in the section on deadlines accept it.

Snapshots contain the data as it is, and nodes compare it. So the format is fixed by level 9, and
equal members in equal order always give equal data.

A scan cursor is a member's hash whether or not the collection is packed, so it stays valid across a
conversion.

After an upgrade to level 9, log entries pack the existing keys in hash order, about 60,000 members
a second (`Keyspace.enter`). In an idle cluster, the leader appends entries for this. A key that is
renamed, moved or swapped behind the current position is missed. It stays valid, and a later write
packs it if it is small enough.
"""

from array import array
from typing import Final, final
from zlib import adler32, crc32

from mypy_extensions import i32, i64, mypyc_attr

from quorate.defragmentation import Mover
from quorate.kv.data.untracked import untracked_class

MAX_PACKED_MEMBERS: Final = 512
MAX_PACKED_BYTES: Final = 32 * 1024
"""The limit on the total length of all members and values. Scores do not count."""
SCORE_BYTES: Final = 8
DEADLINE_BYTES: Final = 8
NO_DEADLINE: Final = 2**60
"""Stands for the deadline of a field that does not expire."""
PACKED_BYTES: Final = 48
"""The memory of a `Packed`, without its data."""

_LOOPED_BYTES: Final = 48
"""For up to this many bytes, a compiled loop is faster than calling a library function."""
_BYTES: Final = [bytes([number]) for number in range(256)]
_NO_STRINGS: Final[list[bytes]] = []
_crc32: Final = crc32  # compiled code looks other globals up by name
_adler32: Final = adler32


@final
class Layout:
    """Describes how one type's members are packed."""

    def __init__(
        self, type_name: str, *, width: int = 1, has_names: bool = True, score_bytes: int = 0
    ) -> None:
        self.type_name = type_name
        self.width: i64 = width
        """The number of strings per member."""
        self.has_names = has_names
        """Whether members are distinct, and have fingerprints."""
        self.score_bytes: i64 = score_bytes
        """The number of bytes before the name in a member's string."""


HASH: Final = Layout("hash", width=2)
LIST: Final = Layout("list", has_names=False)
SET: Final = Layout("set")
SORTED_SET: Final = Layout("zset", score_bytes=SCORE_BYTES)
EXPIRING_HASH: Final = Layout("hash", width=2)
LAYOUTS: Final = (HASH, LIST, SET, SORTED_SET, EXPIRING_HASH)
"""Snapshots identify a layout by its index here."""


@final
@mypyc_attr(acyclic=True)
class Packed:
    """An immutable packed collection. `count` has 32 bits, so that the object fits in 48 bytes."""

    def __init__(self, layout: Layout, data: bytes, count: i32, *, has_long: bool) -> None:
        self.layout = layout
        self.data = data
        self.count = count
        self.has_long = has_long
        """Whether the data includes the high lengths."""


globals()["Packed"] = untracked_class(Packed(LIST, b"", 0, has_long=False))


@final
@mypyc_attr(acyclic=True)
class Span:
    """Locates one member, or the gap before a member, by its positions and its offsets."""

    def __init__(self, start: i64, stop: i64, offset: i64, end: i64) -> None:
        self.start, self.stop, self.offset, self.end = start, stop, offset, end
        self.strings: list[bytes] | None = None
        """What `spliced` puts here. Strings that replace a member must keep its name."""


def fits(count: int, content_bytes: int) -> bool:
    """Whether this many members, with this total length, can be packed."""
    return count <= MAX_PACKED_MEMBERS and content_bytes <= MAX_PACKED_BYTES


def fits_again(count: int, content_bytes: int) -> bool:
    """Whether an unpacked collection is far enough within the limits to be packed (level 10)."""
    return count <= MAX_PACKED_MEMBERS // 8 * 7 and content_bytes <= MAX_PACKED_BYTES // 8 * 7


def pack(layout: Layout, strings: list[bytes]) -> Packed:
    """Packs the strings of members that fit."""
    highs = _high_lengths(strings)
    data = b"".join([_fingerprints(layout, strings), _low_lengths(strings), highs, *strings])
    count: int = len(strings) // layout.width
    return Packed(layout, data, count, has_long=len(highs) > 0)


def moved_packed(mover: Mover, packed: Packed) -> Packed:
    """Returns an equal value (`quorate.defragmentation`)."""
    data = mover.string(packed.data)
    if data is packed.data and mover.stays(packed):
        return packed
    copy = Packed(packed.layout, data, mover.integer(packed.count), has_long=packed.has_long)
    mover.count(copy, PACKED_BYTES)
    return copy


def is_valid(packed: Packed) -> bool:
    """Whether the lengths match the data, and the members fit. Fingerprints are not checked."""
    if packed.layout is EXPIRING_HASH:
        if len(packed.data) <= DEADLINE_BYTES * (int(packed.count) + 1):
            return False
        fields, times = split_deadlines(packed)
        return is_valid(fields) and 0 < min(times) == first_deadline_ms(packed) < NO_DEADLINE
    lows, highs, content = _areas(packed)
    data = packed.data
    return (
        content <= len(data)
        and fits(packed.count, content_bytes_of(packed))
        and content + sum(data[lows:highs]) + (sum(data[highs:content]) << 8) == len(data)
    )


# ---------------------------------------------------------------------- deadlines


def with_deadlines(fields: Packed, times: array[int]) -> Packed:
    """Adds the deadlines of a hash's fields, unless none of them expires."""
    first_ms = min(times)
    if first_ms == NO_DEADLINE:
        return fields
    data = b"".join([fields.data, times.tobytes(), first_ms.to_bytes(DEADLINE_BYTES, "little")])
    return Packed(EXPIRING_HASH, data, fields.count, has_long=fields.has_long)


def split_deadlines(packed: Packed) -> tuple[Packed, array[int]]:
    """Reverses `with_deadlines`."""
    data, end = packed.data, len(packed.data) - DEADLINE_BYTES
    start = end - DEADLINE_BYTES * int(packed.count)
    fields = Packed(HASH, data[:start], packed.count, has_long=packed.has_long)
    return fields, array("Q", data[start:end])


def first_deadline_ms(packed: Packed) -> int:
    """Returns when the first field expires; 0 if none does, or if this is no hash."""
    if packed.layout is not EXPIRING_HASH:
        return 0
    return int.from_bytes(packed.data[-DEADLINE_BYTES:], "little")


# ---------------------------------------------------------------------- reading


def content_bytes_of(packed: Packed) -> int:
    """Returns the total length of all members and values."""
    count: int = packed.count
    return len(packed.data) - _areas(packed)[2] - packed.layout.score_bytes * count


def name_bytes_of(packed: Packed) -> int:
    """Returns the total length of all members, without their values."""
    if packed.layout.width == 1:
        return content_bytes_of(packed)
    lows, highs, content = _areas(packed)
    size: i64 = 0
    while lows < content:
        length: i64 = packed.data[lows]
        size += length if lows < highs else length << 8
        lows += 2
    return size


def length_at(packed: Packed, number: i64) -> i64:
    """Returns the length of an existing string."""
    lows, highs, _content = _areas(packed)
    length: i64 = packed.data[lows + number]
    return length + (packed.data[highs + number] << 8) if packed.has_long else length


def offset_of(packed: Packed, position: i64) -> i64:
    """Returns where a member starts in the data. The position may be just after the last member."""
    lows, highs, content = _areas(packed)
    number, strings = position * packed.layout.width, highs - lows
    if 2 * number <= strings:
        return content + _length_between(packed, 0, number)
    return len(packed.data) - _length_between(packed, number, strings)


def strings_between(packed: Packed, start: i64, stop: i64) -> list[bytes]:
    """Returns the strings of the existing members from one position up to another, exclusive."""
    lows, highs, _content = _areas(packed)
    data, width, has_long = packed.data, packed.layout.width, packed.has_long
    offset = offset_of(packed, start)
    strings: list[bytes] = []
    for number in range(start * width, stop * width):
        end = offset + data[lows + number]
        if has_long:
            end += data[highs + number] << 8
        strings.append(_part(data, offset, end))
        offset = end
    return strings


def names_between(packed: Packed, start: i64, stop: i64) -> list[bytes]:
    """Like `strings_between`, without values and scores."""
    width, offset = packed.layout.width, offset_of(packed, start)
    names: list[bytes] = []
    for position in range(start, stop):
        end = offset + length_at(packed, position * width)
        names.append(_part(packed.data, offset + packed.layout.score_bytes, end))
        offset = end + length_at(packed, 2 * position + 1) if width == 2 else end
    return names


def strings_of(packed: Packed) -> list[bytes]:
    count: int = packed.count
    return strings_between(packed, 0, count)


def find(packed: Packed, name: bytes) -> tuple[i64, i64]:
    """Returns the position and offset of a member. If it is missing, the position is -1."""
    data, layout, count = packed.data, packed.layout, _areas(packed)[0]
    fingerprint: i64 = _crc32(name) & 0xFF
    length = layout.score_bytes + len(name)
    position = _index(data, fingerprint, 0, count)
    while position >= 0:
        if length_at(packed, position * layout.width) == length:
            offset = offset_of(packed, position)
            if _part(data, offset + layout.score_bytes, offset + length) == name:
                return position, offset
        position = _index(data, fingerprint, position + 1, count)
    return position, len(data)


def find_all(packed: Packed, names: tuple[bytes, ...], step: int) -> tuple[list[Span], list[bytes]]:
    """Returns the spans and strings of `names[::step]` and maybe a few other members, in order."""
    marks = bytearray(256)  # by fingerprint: a bit for the name's last byte
    for index in range(len(names) // step):
        name = names[index * step]
        bits: i64 = i64(1) << (name[-1] & 7) if len(name) else 0xFF
        fingerprint = _crc32(name) & 0xFF
        marks[fingerprint] = int(bits | marks[fingerprint])
    lows, highs, offset = _areas(packed)
    data, width, has_long, wanted = packed.data, packed.layout.width, packed.has_long, bytes(marks)
    spans: list[Span] = []
    strings: list[bytes] = []
    for position in range(lows):
        number = position * width
        middle = offset + data[lows + number]
        if has_long:
            middle += i64(data[highs + number]) << 8
        end = middle
        if width == 2:
            end += data[lows + number + 1]
            if has_long:
                end += i64(data[highs + number + 1]) << 8
        mark: i64 = wanted[i64(data[position])]
        if mark and mark >> (data[middle - 1] & 7) & 1:
            spans.append(Span(position, position + 1, offset, end))
            strings.append(_part(data, offset, middle))
            if width == 2:
                strings.append(_part(data, middle, end))
        offset = end
    return spans, strings


def bisect(packed: Packed, string: bytes) -> tuple[i64, i64]:
    """Returns the position and offset at which a string belongs among ascending strings."""
    lows, highs, low_offset = _areas(packed)
    data = packed.data
    low: i64 = 0
    high = highs - lows
    if not high or _is_less(data, len(data) - length_at(packed, high - 1), len(data), string):
        return high, len(data)
    middle = low  # scores are often timestamps, so most searches end at one of the two ends
    while low < high:
        offset = low_offset + _length_between(packed, low, middle)
        end = offset + length_at(packed, middle)
        if _is_less(data, offset, end, string):
            low, low_offset = middle + 1, end
        else:
            high = middle
        middle = (low + high) >> 1
    return low, low_offset


# ---------------------------------------------------------------------- changing


def replaced(packed: Packed, start: i64, stop: i64, offset: i64, strings: list[bytes]) -> Packed:
    """Replaces a range of members, which starts at `offset`. The result must fit."""
    lows, highs, content = _areas(packed)
    data, layout = packed.data, packed.layout
    first, last = start * layout.width, stop * layout.width
    high_lengths = _high_lengths(strings)
    if packed.has_long or len(high_lengths):
        old = _part(data, highs, content) if packed.has_long else b"\0" * (highs - lows)
        new = high_lengths or b"\0" * len(strings)
        high_lengths = _part(old, 0, first) + new + _part(old, last, len(old))
        if high_lengths == b"\0" * len(high_lengths):
            high_lengths = b""
        middle = _part(data, lows + last, highs) + high_lengths + _part(data, content, offset)
    else:
        middle = _part(data, lows + last, offset)
    before = _part(data, 0, start) if layout.has_names else b""
    after = _part(data, stop if layout.has_names else 0, lows + first)
    end = _part(data, offset + _length_between(packed, first, last), len(data))
    if strings:
        fingerprints, lengths = _fingerprints(layout, strings), _low_lengths(strings)
        added = _joined(strings)
        data = b"%b%b%b%b%b%b%b" % (before, fingerprints, after, lengths, middle, added, end)
    else:
        data = b"%b%b%b%b" % (before, after, middle, end)
    count: int = (highs - lows - (last - first) + len(strings)) // layout.width
    return Packed(layout, data, count, has_long=len(high_lengths) > 0)


def spliced(packed: Packed, spans: list[Span]) -> Packed:
    """Replaces ascending spans of a hash, set or sorted set. The result must fit."""
    lows, highs, offset = _areas(packed)
    data, layout, count = packed.data, packed.layout, lows
    old_highs = _part(data, highs, offset)
    if not old_highs and any(span.strings and _high_lengths(span.strings) for span in spans):
        old_highs = b"\0" * (highs - lows)
    parts: list[bytes] = []
    new_lows: list[bytes] = []
    new_highs: list[bytes] = []
    content: list[bytes] = []
    position: i64 = 0
    number: i64 = 0
    for span in spans:
        strings = span.strings or _NO_STRINGS
        content.append(_part(data, offset, span.offset))
        offset, growth = span.end, span.offset - span.end
        for string in strings:
            content.append(string)
            growth += len(string)
        if span.start == span.stop or not strings:
            parts.append(_part(data, position, span.start))
            if strings:
                parts.append(_fingerprints(layout, strings))
            position = span.stop
            count += len(strings) // layout.width - (span.stop - span.start)
        elif not growth:
            continue
        new_lows.append(_part(data, lows + number, lows + span.start * layout.width))
        for string in strings:
            new_lows.append(_BYTES[len(string) & 0xFF])  # noqa: PERF401 - faster when compiled
        if len(old_highs):
            new_highs.append(_part(old_highs, number, span.start * layout.width))
            new_highs.append(_high_lengths(strings) or b"\0" * len(strings))
        number = span.stop * layout.width
    parts.append(_part(data, position, lows))
    new_lows.append(_part(data, lows + number, highs))
    has_long = False
    if len(old_highs):
        high_lengths = b"".join(new_highs) + _part(old_highs, number, len(old_highs))
        if has_long := high_lengths != b"\0" * len(high_lengths):
            new_lows.append(high_lengths)
    content.append(_part(data, offset, len(data)))
    parts.extend(new_lows)
    parts.extend(content)
    return Packed(layout, b"".join(parts), i32(count), has_long=has_long)


def overwritten(packed: Packed, offset: int, value: bytes) -> Packed:
    """Replaces the value at `offset` with another of the same length."""
    old = packed.data
    data = b"%b%b%b" % (old[:offset], value, old[offset + len(value) :])
    return Packed(packed.layout, data, packed.count, has_long=packed.has_long)


# ---------------------------------------------------------------------- the areas


def _areas(packed: Packed) -> tuple[i64, i64, i64]:
    """Returns the offsets of the lengths, the high lengths and the content."""
    count: int = packed.count
    strings = packed.layout.width * count
    lows: i64 = count if packed.layout.has_names else 0
    highs = lows + strings
    return lows, highs, highs + strings if packed.has_long else highs


def _fingerprints(layout: Layout, strings: list[bytes]) -> bytes:
    if not layout.has_names:
        return b""
    skipped: int = layout.score_bytes
    if len(strings) == layout.width:
        return _BYTES[_crc32(strings[0][skipped:] if skipped else strings[0]) & 0xFF]
    names = [string[skipped:] for string in strings] if skipped else strings[:: layout.width]
    return bytes([_crc32(name) & 0xFF for name in names])


def _low_lengths(strings: list[bytes]) -> bytes:
    if len(strings) == 1:
        return _BYTES[len(strings[0]) & 0xFF]
    if len(strings) == 2:
        return _BYTES[len(strings[0]) & 0xFF] + _BYTES[len(strings[1]) & 0xFF]
    return bytes([len(string) & 0xFF for string in strings])


def _high_lengths(strings: list[bytes]) -> bytes:
    """Returns the high bytes of the lengths, or nothing if they are all 0."""
    if any(len(string) >> 8 for string in strings):
        return bytes([len(string) >> 8 for string in strings])
    return b""


def _length_between(packed: Packed, first: i64, last: i64) -> i64:
    """Returns the total length of the strings from one number up to another, exclusive."""
    lows, highs, _content = _areas(packed)
    length = _sum(packed.data, lows + first, lows + last)
    if packed.has_long:
        length += _sum(packed.data, highs + first, highs + last) << 8
    return length


# ---------------------------------------------------------------------- ranges of bytes


def _part(data: bytes, start: int, stop: int) -> bytes:
    """Slices a string. With `i64` bounds, compiled code would build a `slice` object."""
    return data[start:stop]


def _joined(strings: list[bytes]) -> bytes:
    if len(strings) == 1:
        return strings[0]
    return strings[0] + strings[1] if len(strings) == 2 else b"".join(strings)


def _sum(data: bytes, start: i64, stop: i64) -> i64:
    """Adds up bytes whose sum is less than 65,520."""
    if stop - start > _LOOPED_BYTES:
        # RFC 1950 §2.2: the checksum's low half is 1 plus the sum of the bytes, modulo 65,521.
        return (_adler32(_part(data, start, stop)) & 0xFFFF) - 1
    total: i64 = 0
    for offset in range(start, stop):
        total += data[offset]
    return total


def _index(data: bytes, byte: i64, start: i64, stop: i64) -> i64:
    """Returns the first offset of a byte within a range, or -1."""
    if stop - start > 2 * _LOOPED_BYTES:
        return data.find(byte, start, stop)
    for offset in range(start, stop):
        if data[offset] == byte:
            return offset
    return -1


def _is_less(data: bytes, start: i64, stop: i64, string: bytes) -> bool:
    """Compares two strings that start with scores. The scores usually decide, without a copy."""
    for number in range(SCORE_BYTES):
        if data[start + number] != string[number]:
            return data[start + number] < string[number]
    return _part(data, start, stop) < string
