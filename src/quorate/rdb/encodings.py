"""Reads a value by the number of its type (`rdb.h`).

Up to 21 the numbers mean the same to Redis and Valkey. From RDB 80 on, Valkey has its own. Their
meanings never change, so a version that is newer than this code is read if it uses no new ones.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial

from quorate.rdb import members, skipping
from quorate.rdb.errors import RdbError
from quorate.rdb.packed import PackingError, intset, listpack, ziplist, zipmap
from quorate.rdb.scanner import Scanner
from quorate.rdb.streams import stream_items
from quorate.rdb.values import (
    HashValue,
    ListValue,
    MemberT,
    RdbValue,
    SetValue,
    SortedSetValue,
    StreamValue,
    StringValue,
    UnsupportedValue,
)

ReadValue = Callable[[Scanner], RdbValue]
"""All members of its result must be consumed before the scanner is used again."""

_FIRST_OF_VALKEY = 80
_LATEST_OF_REDIS, _LATEST_OF_VALKEY = 14, 81
_ABANDONED = {6: "4.0", 246: "7.0"}
"""Types that only release candidates of Redis wrote; Redis itself refuses them."""
_HASH_TEMPLATES = (29, 30, 31, 32, 242)
"""The types and the opcode with which Redis 8.10 saves hashes that share their field names."""


def _collection(
    kind: Callable[[Iterable[MemberT]], RdbValue],
    members_in: Callable[[Scanner], Iterator[MemberT]],
) -> ReadValue:
    def checked(scanner: Scanner) -> Iterator[MemberT]:
        try:
            yield from members_in(scanner)
        except PackingError as error:
            raise scanner.damaged(str(error)) from error

    return lambda scanner: kind(checked(scanner))


def _unsupported(skip: Callable[[Scanner], str]) -> ReadValue:
    return lambda scanner: UnsupportedValue(skip(scanner))


def _stream(layout: int) -> ReadValue:
    return _collection(StreamValue, partial(stream_items, layout=layout))


_COMMON: dict[int, ReadValue] = {
    0: lambda scanner: StringValue(scanner.string()),
    1: _collection(ListValue, members.strings),
    2: _collection(SetValue, members.strings),
    3: _collection(SortedSetValue, members.text_scores),
    4: _collection(HashValue, members.fields),
    5: _collection(SortedSetValue, members.binary_scores),
    7: _unsupported(skipping.skip_module),
    9: _collection(HashValue, partial(members.packed_fields, zipmap)),
    10: _collection(ListValue, partial(members.packed_strings, ziplist)),
    11: _collection(SetValue, partial(members.packed_strings, intset)),
    12: _collection(SortedSetValue, partial(members.packed_scores, ziplist)),
    13: _collection(HashValue, partial(members.packed_fields, ziplist)),
    14: _collection(ListValue, members.quicklist_of_ziplists),
    15: _stream(1),
    16: _collection(HashValue, partial(members.packed_fields, listpack)),
    17: _collection(SortedSetValue, partial(members.packed_scores, listpack)),
    18: _collection(ListValue, members.quicklist_of_listpacks),
    19: _stream(2),
    20: _collection(SetValue, partial(members.packed_strings, listpack)),
    21: _stream(3),
}

_OF_VALKEY = _COMMON | {
    22: _collection(HashValue, members.valkey_expiring_fields),
    23: _unsupported(skipping.skip_path_hash),
}

_OF_REDIS = _COMMON | {
    22: _collection(HashValue, partial(members.expiring_fields, has_earliest=False)),
    23: _collection(HashValue, partial(members.packed_expiring_fields, has_earliest=False)),
    24: _collection(HashValue, partial(members.expiring_fields, has_earliest=True)),
    25: _collection(HashValue, partial(members.packed_expiring_fields, has_earliest=True)),
    26: _stream(4),
    27: _stream(5),
    28: _unsupported(skipping.skip_array),
}


class Encodings:
    """The types of one version of RDB.

    Attributes:
        is_valkey: whether only Valkey writes this version.
        is_known: whether this code knows all of its types.
        readers: by the number of the type.
    """

    def __init__(self, version: int) -> None:
        self._version = version
        self.is_valkey = version >= _FIRST_OF_VALKEY
        self.is_known = version <= (_LATEST_OF_VALKEY if self.is_valkey else _LATEST_OF_REDIS)
        self.readers = _OF_VALKEY if self.is_valkey else _OF_REDIS

    def unknown(self, code: int, scanner: Scanner) -> RdbError:
        """Returns the error for the byte that was read last, which is no type and no opcode."""
        offset = scanner.offset - 1
        if code in _ABANDONED:
            return RdbError(
                f"the RDB data has the type {code} at byte {offset}: it is damaged, or from a "
                f"release candidate of Redis {_ABANDONED[code]}; remove the functions and the keys "
                "of modules there, and save it again"
            )
        if self.is_known:
            return scanner.damaged(f"the type {code} is unknown")
        if code in _HASH_TEMPLATES and not self.is_valkey:
            return RdbError(
                f"the RDB data has a hash template of Redis 8.10 at byte {offset}, which Quorate "
                "cannot read: write those hashes anew without templates, and take the data again"
            )
        return RdbError(
            f"the RDB data has the unknown type {code} at byte {offset}, and its version "
            f"{self._version} is newer than this release of Quorate: install a later one"
        )
