"""Reads the value of a key, by the number of its type (`rdb.h`).

Up to 21 the numbers mean the same to Redis and Valkey. From RDB 80 on, Valkey has its own.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import TypeVar

from quorate.transfer.rdb import members, skipping
from quorate.transfer.rdb.packed import PackingError, intset, listpack, ziplist, zipmap
from quorate.transfer.rdb.scanner import Scanner
from quorate.transfer.records import (
    KeyRecord,
    Record,
    StringRecord,
    UnsupportedRecord,
    hash_records,
    list_records,
    set_records,
    sorted_set_records,
)

MemberT = TypeVar("MemberT")

ReadValue = Callable[[Scanner, KeyRecord], Iterable[Record]]
"""Returns the records of a key. All must be consumed before the scanner is used again."""


def _string(scanner: Scanner, head: KeyRecord) -> list[Record]:
    value = scanner.string()
    return [
        StringRecord(
            database=head.database, key=head.key, deadline_ms=head.deadline_ms, value=value
        )
    ]


def _collection(
    records_of: Callable[[KeyRecord, Iterable[MemberT]], Iterator[Record]],
    members_in: Callable[[Scanner], Iterator[MemberT]],
) -> ReadValue:
    def read(scanner: Scanner, head: KeyRecord) -> Iterator[Record]:
        try:
            yield from records_of(head, members_in(scanner))
        except PackingError as error:
            raise scanner.damaged(str(error)) from error

    return read


def _unsupported(skip: Callable[[Scanner], str]) -> ReadValue:
    def read(scanner: Scanner, head: KeyRecord) -> Iterator[Record]:
        name = skip(scanner)
        yield UnsupportedRecord(
            database=head.database, key=head.key, deadline_ms=head.deadline_ms, type_name=name
        )

    return read


def _stream(layout: int) -> ReadValue:
    return _unsupported(partial(skipping.skip_stream, layout=layout))


_COMMON: dict[int, ReadValue] = {
    0: _string,
    1: _collection(list_records, members.strings),
    2: _collection(set_records, members.strings),
    3: _collection(sorted_set_records, members.text_scores),
    4: _collection(hash_records, members.fields),
    5: _collection(sorted_set_records, members.binary_scores),
    7: _unsupported(skipping.skip_module),
    9: _collection(hash_records, partial(members.packed_fields, zipmap)),
    10: _collection(list_records, partial(members.packed_strings, ziplist)),
    11: _collection(set_records, partial(members.packed_strings, intset)),
    12: _collection(sorted_set_records, partial(members.packed_scores, ziplist)),
    13: _collection(hash_records, partial(members.packed_fields, ziplist)),
    14: _collection(list_records, members.quicklist_of_ziplists),
    15: _stream(1),
    16: _collection(hash_records, partial(members.packed_fields, listpack)),
    17: _collection(sorted_set_records, partial(members.packed_scores, listpack)),
    18: _collection(list_records, members.quicklist_of_listpacks),
    19: _stream(2),
    20: _collection(set_records, partial(members.packed_strings, listpack)),
    21: _stream(3),
}

VALKEY_TYPES = _COMMON | {
    22: _collection(hash_records, members.valkey_expiring_fields),
    23: _unsupported(skipping.skip_path_hash),
}

REDIS_TYPES = _COMMON | {
    22: _collection(hash_records, partial(members.expiring_fields, has_earliest=False)),
    23: _collection(hash_records, partial(members.packed_expiring_fields, has_earliest=False)),
    24: _collection(hash_records, partial(members.expiring_fields, has_earliest=True)),
    25: _collection(hash_records, partial(members.packed_expiring_fields, has_earliest=True)),
    26: _stream(4),
    27: _stream(5),
    28: _unsupported(skipping.skip_array),
}
