"""The immutable *chunks* in which a long list keeps its elements.

A chunk is packed, unless its elements are so long that copying them would cost more than packing
saves. It is then a tuple. Neither the form of a chunk nor its boundaries are replicated state.
"""

from collections.abc import Sequence
from typing import Final

from quorate.kv.data.types.packed import (
    LIST,
    Packed,
    content_bytes_of,
    fits,
    length_at,
    offset_of,
    pack,
    replaced,
    strings_between,
)
from quorate.kv.parts import length_of_few

CHUNK_ELEMENTS: Final = 128
"""The maximum chunk length. Chunks are never empty."""
_SHORT_BYTES: Final = 64
"""Pushes and pops copy a packed chunk, so they unpack one whose mean element is longer."""

type Chunk = Packed | tuple[bytes, ...]


def chunk_of(elements: Sequence[bytes]) -> Chunk:
    is_packed = fits(len(elements), length_of_few(elements))
    return pack(LIST, [*elements]) if is_packed else tuple(elements)


def count_of(chunk: Chunk) -> int:
    if isinstance(chunk, Packed):
        return chunk.count
    return len(chunk)


def elements_in(chunk: Chunk, start: int = 0, stop: int = CHUNK_ELEMENTS) -> list[bytes]:
    """Returns the elements from one offset up to another, as far as they exist."""
    if isinstance(chunk, Packed):
        return strings_between(chunk, start, min(stop, count_of(chunk)))
    return [*chunk[start:stop]]


def element_at(chunk: Chunk, offset: int) -> bytes:
    if isinstance(chunk, Packed):
        start: int = offset_of(chunk, offset)
        stop: int = start + length_at(chunk, offset)
        return chunk.data[start:stop]
    return chunk[offset]


def length_in(chunk: Chunk, start: int, stop: int) -> int:
    """Returns the total length of a range of existing elements, without copying them."""
    if isinstance(chunk, Packed):
        return offset_of(chunk, stop) - offset_of(chunk, start)
    return len(chunk[start]) if stop - start == 1 else length_of_few(chunk[start:stop])


def edited_end(chunk: Chunk, start: int, stop: int, elements: list[bytes]) -> Chunk:
    """Adds elements or removes a range, at one end of a list's first or last chunk."""
    if isinstance(chunk, Packed):
        length = content_bytes_of(chunk) + length_of_few(elements)
        if length <= _SHORT_BYTES * (count_of(chunk) + len(elements)):
            return replaced(chunk, start, stop, offset_of(chunk, start), elements)
        chunk = tuple(elements_in(chunk))
    if elements:
        return chunk + tuple(elements) if start else tuple(elements) + chunk
    return chunk[:start] if start else chunk[stop:]
