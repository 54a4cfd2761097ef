"""The members of lists, sets, sorted sets and hashes, from each of their encodings.

Each function reads lazily, as its result is consumed, and raises `RdbError` or `PackingError`.
"""

import math
from collections.abc import Callable, Iterator

from quorate.rdb.packed import PackingError, listpack, ziplist
from quorate.rdb.scanner import Scanner
from quorate.rdb.values import Field

Unpack = Callable[[bytes], Iterator[bytes]]

_PLAIN_NODE, _PACKED_NODE = 1, 2
_SPECIAL_SCORES = {253: b"nan", 254: b"inf", 255: b"-inf"}


def strings(scanner: Scanner) -> Iterator[bytes]:
    for _ in range(scanner.length()):
        yield scanner.string()


def packed_strings(unpack: Unpack, scanner: Scanner) -> Iterator[bytes]:
    return unpack(scanner.string())


def quicklist_of_ziplists(scanner: Scanner) -> Iterator[bytes]:
    for node in strings(scanner):
        yield from ziplist(node)


def quicklist_of_listpacks(scanner: Scanner) -> Iterator[bytes]:
    for _ in range(scanner.length()):
        kind = scanner.length()
        if kind == _PACKED_NODE:
            yield from listpack(scanner.string())
        elif kind == _PLAIN_NODE:
            yield scanner.string()
        else:
            raise scanner.damaged(f"a list has a node of the unknown kind {kind}")


# ---------------------------------------------------------------------- sorted sets


def text_scores(scanner: Scanner) -> Iterator[tuple[bytes, float]]:
    """Yields members whose scores are written as text, as before Redis 4.0."""
    for member in strings(scanner):
        length = scanner.byte()
        yield member, _score(scanner, _SPECIAL_SCORES.get(length) or scanner.take(length))


def binary_scores(scanner: Scanner) -> Iterator[tuple[bytes, float]]:
    for member in strings(scanner):
        yield member, _score(scanner, scanner.double())


def packed_scores(unpack: Unpack, scanner: Scanner) -> Iterator[tuple[bytes, float]]:
    entries = unpack(scanner.string())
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


def fields(scanner: Scanner) -> Iterator[Field]:
    for field in strings(scanner):
        yield field, scanner.string(), None


def packed_fields(unpack: Unpack, scanner: Scanner) -> Iterator[Field]:
    entries = unpack(scanner.string())
    for field in entries:
        yield field, _next_entry(entries), None


def expiring_fields(scanner: Scanner, *, has_earliest: bool) -> Iterator[Field]:
    """Yields the fields of a large hash of Redis 7.4, whose deadlines count from the earliest.

    Its release candidates wrote no earliest deadline, but each in full.
    """
    base_ms = scanner.integer(8) - 1 if has_earliest else 0
    for _ in range(scanner.length()):
        after_ms = scanner.length()
        yield scanner.string(), scanner.string(), base_ms + after_ms if after_ms else None


def packed_expiring_fields(scanner: Scanner, *, has_earliest: bool) -> Iterator[Field]:
    """Yields the fields of a small hash of Redis 7.4."""
    if has_earliest:
        scanner.skip(8)
    entries = listpack(scanner.string())
    for field in entries:
        yield field, _next_entry(entries), _next_number(entries) or None


def valkey_expiring_fields(scanner: Scanner) -> Iterator[Field]:
    for field in strings(scanner):
        value, deadline_ms = scanner.string(), scanner.integer(8)
        yield field, value, None if deadline_ms == -1 else deadline_ms


def _next_entry(entries: Iterator[bytes]) -> bytes:
    """Returns an entry of a packed collection that must not end before it."""
    entry = next(entries, None)
    if entry is None:
        raise PackingError("a packed collection lacks its last entry")
    return entry


def _next_number(entries: Iterator[bytes]) -> int:
    """Returns an entry that must be an unsigned number of 64 bits."""
    entry = _next_entry(entries)
    if not entry.isdigit() or len(entry) > 20:
        raise PackingError("a packed collection has text in place of a number")
    return int(entry)
