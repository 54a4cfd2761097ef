"""Encodes and decodes values with the types of one catalog."""

import sys
from collections.abc import Iterator
from typing import Any

from quorate.classes.values.catalog import TypeCatalog
from quorate.classes.values.kinds import ATOMS, ValueKind
from quorate.classes.values.stream import PieceReader, PieceWriter, pack, unpack

ANY_VERSION = sys.maxsize

_ATOM, _FLAT_TUPLE, _PIECES = range(3)  # most results and arguments need no stream


def encode_atoms(atoms: tuple[object, ...]) -> bytes:
    """Does what `ValueCodec.encode` does for a tuple that is known to hold only atoms."""
    return pack((_FLAT_TUPLE, *atoms))


class ValueCodec:
    """Encodes a value at once or in pieces.

    Encoding raises `UnstorableError`, whose text begins with `place`. It leaves out the fields that
    versions after `version` add, so that all releases that know this version give equal bytes.

    Decoding gives such fields their defaults. It raises `IncompatibleClassError` for what this
    release lacks, and `ValueError` for damaged bytes.
    """

    def __init__(self, catalog: TypeCatalog) -> None:
        self._catalog = catalog

    def pieces(
        self, value: object, place: str = "the value", *, version: int = ANY_VERSION
    ) -> Iterator[bytes]:
        """Yields pieces of bounded size and cost. The value must not change meanwhile."""
        return PieceWriter(self._catalog, place, version).pieces(value)

    def reader(self) -> PieceReader:
        """Returns a reader for the pieces of one value."""
        return PieceReader(self._catalog)

    def encode(
        self, value: object, place: str = "the value", *, version: int = ANY_VERSION
    ) -> bytes:
        """Encodes a value at once, for `decode`."""
        if type(value) in ATOMS:
            return pack((_ATOM, value))
        if type(value) is tuple and ATOMS.issuperset(map(type, value)):
            return encode_atoms(value)
        return pack((_PIECES, *self.pieces(value, place, version=version)))

    def decode(self, data: bytes) -> Any:
        items = unpack(data)
        form = items.pop(0)
        if form == _ATOM:
            return items[0]
        if form == _FLAT_TUPLE:
            return tuple(items)
        reader = self.reader()
        for piece in items:
            reader.feed(piece)
        return reader.value

    def kinds(self) -> list[ValueKind]:
        """Returns the kinds of the storable types that are known so far."""
        return list(self._catalog.kinds.values())
