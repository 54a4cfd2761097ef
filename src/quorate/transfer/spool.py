"""Buffers the parts of a large collection in a temporary file.

A snapshot lists a hash's deadlines after its fields, and RDB needs a collection's length before its
members. In both cases, an export must see the last part before it can write the first.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from itertools import chain, islice
from typing import IO, Any, Final

import msgspec

OpenSpool = Callable[[], AbstractContextManager[IO[bytes]]]
"""Opens an empty temporary file for writing and reading."""

_PARTS_IN_MEMORY: Final = 4
_SIZE_BYTES: Final = 8

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode


@contextmanager
def spooled[PartT](open_spool: OpenSpool, parts: Iterable[PartT]) -> Iterator[Iterator[PartT]]:
    """Consumes all parts, and yields an iterator that returns them again.

    The parts must be plain data. A tuple in a part may come back as a list.
    """
    rest = iter(parts)
    first = [*islice(rest, _PARTS_IN_MEMORY)]
    if len(first) < _PARTS_IN_MEMORY:
        yield iter(first)
        return
    with open_spool() as file:
        for data in map(_encode, rest):
            file.write(len(data).to_bytes(_SIZE_BYTES))
            file.write(data)
        file.seek(0)
        yield chain(first, _parts_in(file))


def _parts_in(file: IO[bytes]) -> Iterator[Any]:
    while size := file.read(_SIZE_BYTES):
        yield _decode(file.read(int.from_bytes(size)))
