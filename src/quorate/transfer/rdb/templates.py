"""Hashes that share the names of their fields, as Redis has them from 8.10 on.

A file lists the names once, as a *template* with a number. In a `DUMP` they precede the values.
"""

from collections.abc import Iterable, Iterator

from quorate.transfer.rdb.members import next_entry, next_number, strings
from quorate.transfer.rdb.packed import PackingError, listpack
from quorate.transfer.rdb.scanner import Scanner
from quorate.transfer.records import Field

MAX_TEMPLATE_BYTES = 256 * 1024 * 1024
"""The memory of all templates of one source."""
_OBJECT_BYTES = 64

_PACKED_NAMES, _PLAIN_NAMES = 0, 1


class Templates:
    """The templates of one source. Methods raise `SourceError` or `PackingError`."""

    def __init__(self) -> None:
        self._names: dict[int, list[bytes]] = {}
        self._size = 0

    def read_template(self, scanner: Scanner) -> None:
        number = scanner.length()
        self._names[number] = self._collect(scanner, strings(scanner))

    def packed_fields(self, scanner: Scanner, *, has_names: bool) -> Iterator[Field]:
        """Yields the fields of a hash whose values are in a listpack, after a template's number."""
        names = self._own_names(scanner) if has_names else None
        entries = listpack(scanner.string())
        number = next_number(entries)
        for name in self._find(scanner, number) if names is None else names:
            yield name, next_entry(entries), None
        if next(entries, None) is not None:
            raise PackingError("a hash has more values than its template has fields")

    def fields(self, scanner: Scanner, *, has_names: bool) -> Iterator[Field]:
        """Yields the fields of a hash whose values are strings of their own."""
        names = self._own_names(scanner) if has_names else self._find(scanner, scanner.length())
        for name in names:
            yield name, scanner.string(), None

    def _find(self, scanner: Scanner, number: int) -> list[bytes]:
        if number not in self._names:
            raise scanner.damaged(f"a hash has the template {number}, which is missing")
        return self._names[number]

    def _own_names(self, scanner: Scanner) -> list[bytes]:
        kind = scanner.length()
        if kind not in (_PACKED_NAMES, _PLAIN_NAMES):
            raise scanner.damaged(f"a hash has names of the unknown kind {kind}")
        names = listpack(scanner.string()) if kind == _PACKED_NAMES else strings(scanner)
        return self._collect(scanner, names)

    def _collect(self, scanner: Scanner, names: Iterable[bytes]) -> list[bytes]:
        collected = []
        self._count(scanner, 0)
        for name in names:
            self._count(scanner, len(name))
            collected.append(name)
        return collected

    def _count(self, scanner: Scanner, size: int) -> None:
        self._size += size + _OBJECT_BYTES
        if self._size > MAX_TEMPLATE_BYTES:
            raise scanner.damaged(f"its templates of hashes exceed {MAX_TEMPLATE_BYTES} bytes")
