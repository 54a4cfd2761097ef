"""Reads a value from a `DUMP` payload or an RDB file, according to its type code (`rdb.h`).

Type codes up to 21 mean the same in Redis and Valkey. Since RDB version 80, Valkey assigns its own.
A code's meaning never changes, so this module can read a newer RDB version as long as the data uses
no new codes.

Members are read lazily, as they are consumed. Types that Quorate cannot store are skipped. RDB does
not record value sizes, so even skipping a type requires knowing its layout.
"""

import io
import math
import string
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

from quorate.rdb.dialects import OF_REDIS_8_8
from quorate.rdb.packed import PackingError, intset, listpack, ziplist, zipmap
from quorate.rdb.scanner import MAX_STRING_BYTES, ChecksumError, RdbError, Scanner
from quorate.rdb.streams import stream_items
from quorate.rdb.values import (
    Field,
    HashValue,
    ListValue,
    RdbValue,
    SetValue,
    SortedSetValue,
    StreamValue,
    StringValue,
    UnsupportedValue,
)

KEY_METADATA: Final = 243
"""The opcode for metadata that modules attached to the next key (since Redis 8.6)."""
_FOOTER_BYTES: Final = 10

_ReadValue = Callable[[Scanner], RdbValue]
"""Reads one value. Consume all of the value's members before using the scanner again."""

_FIRST_OF_VALKEY = 80
_LATEST_OF_REDIS, _LATEST_OF_VALKEY = 17, 81
_LAST_RESTORED_OF_REDIS, _LAST_RESTORED_OF_VALKEY = OF_REDIS_8_8, 81
"""Changing these versions, or the types that they have, requires a new feature level."""
_ABANDONED = {6: "4.0", 246: "7.0"}
"""Types that only Redis release candidates wrote. Redis itself rejects them."""

_Unpack = Callable[[bytes], Iterator[bytes]]

_PLAIN_NODE, _PACKED_NODE = 1, 2
_EXPIRING_SET = "set with expiring members"
_SPECIAL_SCORES = {253: b"nan", 254: b"inf", 255: b"-inf"}

_MODULE_ALPHABET = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"


class Payload:
    """A `DUMP` payload: one value without its key, the RDB version, and a checksum.

    The checksum is verified first. A zero means "no checksum", and is rejected if `needs_checksum`
    is set. The methods raise `RdbError`, and may pause.
    """

    def __init__(
        self, data: bytes, *, needs_checksum: bool = False, max_string_bytes: int = MAX_STRING_BYTES
    ) -> None:
        if len(data) < _FOOTER_BYTES:
            raise ChecksumError(
                f"the RDB data ends too early, at byte {len(data)}: copy all of it again"
            )
        self._end = len(data) - _FOOTER_BYTES
        whole = Scanner(io.BytesIO(data))
        whole.skip(self._end)
        self.encodings = Encodings(int.from_bytes(whole.take(2), "little"))
        whole.check_sum(is_required=needs_checksum)
        self.scanner = Scanner(io.BytesIO(data), max_string_bytes)

    @property
    def has_more(self) -> bool:
        return self.scanner.offset < self._end

    def value(self) -> RdbValue:
        """Starts reading the value. Consume its members, and then call `check_end`."""
        code = self.scanner.byte()
        if code == KEY_METADATA and not self.encodings.is_valkey:
            skip_key_metadata(self.scanner)
            code = self.scanner.byte()
        read = self.encodings.readers.get(code)
        if read is None:
            raise self.encodings.unknown(code, self.scanner)
        return read(self.scanner)

    def check_end(self) -> None:
        if self.scanner.offset != self._end:
            raise self.scanner.damaged("the value does not end where the payload does")


class Encodings:
    """The value types of one RDB version."""

    def __init__(self, version: int) -> None:
        self._version = version
        self.is_valkey = version >= _FIRST_OF_VALKEY
        """Whether only Valkey writes this version."""
        last = _LAST_RESTORED_OF_VALKEY if self.is_valkey else _LAST_RESTORED_OF_REDIS
        self.is_restorable = version <= last
        """Whether `RESTORE` accepts this version."""
        of_redis = _OF_REDIS if version <= OF_REDIS_8_8 else _OF_REDIS_8_10
        self.readers = _OF_VALKEY if self.is_valkey else of_redis

    def unknown(self, code: int, scanner: Scanner) -> RdbError:
        """Returns the error to raise when the last byte read is neither a type nor an opcode."""
        offset = scanner.offset - 1
        if code in _ABANDONED:
            return RdbError(
                f"the RDB data has the type {code} at byte {offset}, which only a "
                f"release candidate of Redis {_ABANDONED[code]} writes: remove the functions and "
                "the keys of modules there, and save it again"
            )
        if self._version <= (_LATEST_OF_VALKEY if self.is_valkey else _LATEST_OF_REDIS):
            return scanner.damaged(f"the type {code} is unknown")
        return RdbError(
            f"the RDB data has the unknown type {code} at byte {offset}, and its version "
            f"{self._version} is newer than this release of Quorate: install a later one"
        )


# ---------------------------------------------------------------------- lists and sets


def _strings(scanner: Scanner) -> Iterator[bytes]:
    for _ in range(scanner.length()):
        yield scanner.string()


def _packed_strings(unpack: _Unpack, scanner: Scanner) -> Iterator[bytes]:
    return scanner.packed(unpack)


def _quicklist_of_ziplists(scanner: Scanner) -> Iterator[bytes]:
    for _ in range(scanner.length()):
        yield from scanner.packed(ziplist)


def _quicklist_of_listpacks(scanner: Scanner) -> Iterator[bytes]:
    for _ in range(scanner.length()):
        kind = scanner.length()
        if kind == _PACKED_NODE:
            yield from scanner.packed(listpack)
        elif kind == _PLAIN_NODE:
            yield scanner.string()
        else:
            raise scanner.damaged(f"a list has a node of the unknown kind {kind}")


def _packed_expiring_set(scanner: Scanner) -> RdbValue:
    """Reads a small set of Redis 8.12, which keeps this type after its last deadline is removed."""
    scanner.skip(8)  # the earliest deadline
    try:
        entries = scanner.packed(listpack)
        deadlines = {member: _next_number(entries) for member in entries}
    except PackingError as error:
        raise scanner.damaged(str(error)) from error
    return UnsupportedValue(_EXPIRING_SET) if any(deadlines.values()) else SetValue(deadlines)


# ---------------------------------------------------------------------- sorted sets


def _text_scores(scanner: Scanner) -> Iterator[tuple[bytes, float]]:
    """Yields members whose scores are written as text, as before Redis 4.0."""
    for member in _strings(scanner):
        length = scanner.byte()
        yield member, _score(scanner, _SPECIAL_SCORES.get(length) or scanner.take(length))


def _binary_scores(scanner: Scanner) -> Iterator[tuple[bytes, float]]:
    for member in _strings(scanner):
        yield member, _score(scanner, scanner.double())


def _packed_scores(unpack: _Unpack, scanner: Scanner) -> Iterator[tuple[bytes, float]]:
    entries = scanner.packed(unpack)
    for member in entries:
        yield member, _score(scanner, _next_entry(entries))


def _score(scanner: Scanner, stored: bytes | float) -> float:
    try:
        score = float(stored)
    except ValueError:
        score = math.nan
    if math.isnan(score):
        raise scanner.damaged("a score is not a number")
    return score


# ---------------------------------------------------------------------- hashes


def _fields(scanner: Scanner) -> Iterator[Field]:
    for field in _strings(scanner):
        yield field, scanner.string(), None


def _packed_fields(unpack: _Unpack, scanner: Scanner) -> Iterator[Field]:
    entries = scanner.packed(unpack)
    for field in entries:
        yield field, _next_entry(entries), None


def _expiring_fields(scanner: Scanner, *, has_earliest: bool) -> Iterator[Field]:
    """Yields the fields of a large Redis 7.4 hash.

    Deadlines are stored relative to the earliest one. The release candidates of 7.4 omitted the
    earliest deadline and wrote absolute times.
    """
    base_ms = scanner.integer(8) - 1 if has_earliest else 0
    for _ in range(scanner.length()):
        after_ms = scanner.length()
        yield scanner.string(), scanner.string(), base_ms + after_ms if after_ms else None


def _packed_expiring_fields(scanner: Scanner, *, has_earliest: bool) -> Iterator[Field]:
    """Yields the fields of a small hash of Redis 7.4."""
    if has_earliest:
        scanner.skip(8)
    entries = scanner.packed(listpack)
    for field in entries:
        yield field, _next_entry(entries), _next_number(entries) or None


def _valkey_expiring_fields(scanner: Scanner) -> Iterator[Field]:
    for field in _strings(scanner):
        value, deadline_ms = scanner.string(), scanner.integer(8)
        yield field, value, None if deadline_ms == -1 else deadline_ms


def _template_fields(scanner: Scanner, *, is_packed: bool, has_names: bool) -> Iterator[Field]:
    """Yields the fields of a hash that shares its field names with others, since Redis 8.10.

    A `DUMP` payload has the names before the values. A file has only the id of their template.
    Packed values always start with that id.
    """
    names = None
    if has_names:
        names = [*(_strings(scanner) if scanner.length() else scanner.packed(listpack))]
    values = scanner.packed(listpack) if is_packed else iter(scanner.string, None)
    if is_packed and scanner.unheld_bytes:
        return
    if is_packed or names is None:
        template = _next_number(values) if is_packed else scanner.length()
        names = names or scanner.templates.get(template)
    if not names:
        raise scanner.damaged("a hash has no template")
    for name in names:
        yield name, _next_entry(values), None
    if is_packed and next(values, None) is not None:
        raise scanner.damaged("a hash has more values than its template has fields")


def _next_entry(entries: Iterator[bytes]) -> bytes:
    """Returns the next entry of a packed collection; raises `PackingError` if there is none."""
    entry = next(entries, None)
    if entry is None:
        raise PackingError("a packed collection lacks its last entry")
    return entry


def _next_number(entries: Iterator[bytes]) -> int:
    """Returns the next entry, which must be an unsigned 64-bit number."""
    entry = _next_entry(entries)
    if not entry.isdigit() or len(entry) > 20:
        raise PackingError("a packed collection has text in place of a number")
    return int(entry)


# ---------------------------------------------------------------------- skipped types


def _skip_array(scanner: Scanner) -> str:
    """Skips an array of Redis 8.8, and returns the name of the type."""
    count = scanner.length()
    if scanner.length():  # whether the position of the next insertion follows
        scanner.length()
    for _ in range(count):
        scanner.length()
        match scanner.length():
            case 0 | 3:
                scanner.skip_string()
            case 1 | 2:  # an integer or a double
                scanner.skip(8)
            case kind:
                raise scanner.damaged(f"an array has an element of the unknown kind {kind}")
    return "array"


def _skip_bitmap(scanner: Scanner) -> str:
    """Skips a Roaring bitmap of Redis 8.12, and returns the name of the type."""
    scanner.length()
    scanner.skip_string()
    return "bitmap"


def _skip_expiring_set(scanner: Scanner) -> str:
    """Skips a large set of Redis 8.12 in which some member expires, and names the type."""
    scanner.skip(8)  # the earliest deadline
    for _ in range(scanner.length()):
        scanner.length()
        scanner.skip_string()
    return _EXPIRING_SET


def _skip_path_hash(scanner: Scanner) -> str:
    """Skips a path hash of Valkey 9.2, and returns the name of the type."""
    for _ in range(scanner.length()):
        scanner.skip_string()
        for _ in range(2 * scanner.length()):
            scanner.skip_string()
    return "path hash"


def skip_module(scanner: Scanner) -> str:
    """Skips a value or other data of a module, and returns the name of its type."""
    module_id = scanner.length()  # nine letters of six bits, and ten bits of version
    _skip_module_items(scanner)
    return "".join(_MODULE_ALPHABET[module_id >> shift & 63] for shift in range(58, 9, -6))


def skip_key_metadata(scanner: Scanner) -> None:
    """Skips the metadata that modules attached to the next key (since Redis 8.6)."""
    for _ in range(scanner.length()):
        scanner.skip(4)
        _skip_module_items(scanner)


def _skip_module_items(scanner: Scanner) -> None:
    while kind := scanner.length():
        match kind:
            case 1 | 2:  # a signed or an unsigned integer
                scanner.length()
            case 3:  # a float
                scanner.skip(4)
            case 4:  # a double
                scanner.skip(8)
            case 5:
                scanner.skip_string()
            case _:
                raise scanner.damaged(f"a module has saved an item of the unknown kind {kind}")


# ---------------------------------------------------------------------- the types by number


def _collection[MemberT](
    kind: Callable[[Iterable[MemberT]], RdbValue],
    members_in: Callable[[Scanner], Iterator[MemberT]],
) -> _ReadValue:
    def checked(scanner: Scanner) -> Iterator[MemberT]:
        try:
            yield from members_in(scanner)
        except PackingError as error:
            raise scanner.damaged(str(error)) from error

    return lambda scanner: kind(checked(scanner))


def _unsupported(skip: Callable[[Scanner], str]) -> _ReadValue:
    return lambda scanner: UnsupportedValue(skip(scanner))


def _stream(layout: int) -> _ReadValue:
    return _collection(StreamValue, partial(stream_items, layout=layout))


_COMMON: dict[int, _ReadValue] = {
    0: lambda scanner: StringValue(scanner.string()),
    1: _collection(ListValue, _strings),
    2: _collection(SetValue, _strings),
    3: _collection(SortedSetValue, _text_scores),
    4: _collection(HashValue, _fields),
    5: _collection(SortedSetValue, _binary_scores),
    7: _unsupported(skip_module),
    9: _collection(HashValue, partial(_packed_fields, zipmap)),
    10: _collection(ListValue, partial(_packed_strings, ziplist)),
    11: _collection(SetValue, partial(_packed_strings, intset)),
    12: _collection(SortedSetValue, partial(_packed_scores, ziplist)),
    13: _collection(HashValue, partial(_packed_fields, ziplist)),
    14: _collection(ListValue, _quicklist_of_ziplists),
    15: _stream(1),
    16: _collection(HashValue, partial(_packed_fields, listpack)),
    17: _collection(SortedSetValue, partial(_packed_scores, listpack)),
    18: _collection(ListValue, _quicklist_of_listpacks),
    19: _stream(2),
    20: _collection(SetValue, partial(_packed_strings, listpack)),
    21: _stream(3),
}

_OF_VALKEY = _COMMON | {
    22: _collection(HashValue, _valkey_expiring_fields),
    23: _unsupported(_skip_path_hash),
}

_OF_REDIS = _COMMON | {
    22: _collection(HashValue, partial(_expiring_fields, has_earliest=False)),
    23: _collection(HashValue, partial(_packed_expiring_fields, has_earliest=False)),
    24: _collection(HashValue, partial(_expiring_fields, has_earliest=True)),
    25: _collection(HashValue, partial(_packed_expiring_fields, has_earliest=True)),
    26: _stream(4),
    27: _stream(5),
    28: _unsupported(_skip_array),
}

_OF_REDIS_8_10 = _OF_REDIS | {
    29: _collection(HashValue, partial(_template_fields, is_packed=True, has_names=True)),
    30: _collection(HashValue, partial(_template_fields, is_packed=True, has_names=False)),
    31: _collection(HashValue, partial(_template_fields, is_packed=False, has_names=True)),
    32: _collection(HashValue, partial(_template_fields, is_packed=False, has_names=False)),
    33: _unsupported(_skip_bitmap),
    34: _packed_expiring_set,
    35: _unsupported(_skip_expiring_set),
}
