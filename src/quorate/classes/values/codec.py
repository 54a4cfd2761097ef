"""Encodes and decodes values with the types of one catalog."""

from collections.abc import Iterator, Mapping
from typing import Any

from quorate.classes.values.catalog import TypeCatalog
from quorate.classes.values.kinds import ATOMS
from quorate.classes.values.records import DeclaredField
from quorate.classes.values.stream import ValueReader, ValueWriter, pack, unpack

_ATOM, _FLAT_TUPLE, _PIECES = range(3)  # most results and arguments need no stream


class ValueCodec:
    """Encodes a value at once or in pieces. `place` begins the way to a part in an error.

    Encoding raises `UnstorableError`. Decoding raises `IncompatibleClassError` for what this
    release lacks, and `ValueError` for damaged bytes.
    """

    def __init__(self, catalog: TypeCatalog) -> None:
        self._catalog = catalog

    def pieces(self, value: object, place: str = "the value") -> Iterator[bytes]:
        """Yields pieces of bounded size and cost. The value must not change meanwhile."""
        return ValueWriter(self._catalog, place).pieces(value)

    def reader(self) -> ValueReader:
        """Returns a reader for the pieces of one value."""
        return ValueReader(self._catalog)

    def encode(self, value: object, place: str = "the value") -> bytes:
        """Encodes a value at once."""
        if type(value) in ATOMS:
            return pack((_ATOM, value))
        if type(value) is tuple and ATOMS.issuperset(map(type, value)):
            return pack((_FLAT_TUPLE, *value))
        return pack((_PIECES, *self.pieces(value, place)))

    def decode(self, data: bytes) -> Any:
        form, *items = unpack(data)
        if form == _ATOM:
            return items[0]
        if form == _FLAT_TUPLE:
            return tuple(items)
        reader = self.reader()
        for piece in items:
            reader.feed(piece)
        return reader.value

    def records(self) -> dict[str, Mapping[str, DeclaredField]]:
        """Returns the fields of each class with fields, by the name of the class."""
        return self._catalog.records()
