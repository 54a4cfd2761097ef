"""A list, as a deque of short tuples.

A change replaces a tuple and never changes one. So a snapshot or a copy only copies the deque, and
the garbage collector stops looking at the elements.
"""

from collections import deque
from collections.abc import Iterator
from itertools import chain
from typing import Any, ClassVar, Final

import msgspec

from quorate.kv.collection import ENCODED_MEMBER_BYTES, PART_BYTES, Collection, Parts

CHUNK_ELEMENTS: Final = 128
"""No chunk is longer, and none is empty."""

_Chunk = tuple[bytes, ...]
_Part = tuple[int, list[bytes]]


class List(Collection):
    """Elements by position, from 0. The ends cost the same at any length."""

    type_name: ClassVar[str] = "list"
    member_bytes: ClassVar[int] = 50
    tag: ClassVar[int] = 1

    def __init__(self) -> None:
        super().__init__()
        self._chunks: deque[_Chunk] = deque()
        self._length = 0

    def __len__(self) -> int:
        return self._length

    def push(self, element: bytes, *, is_left: bool) -> None:
        """Adds an element at one end."""
        chunks, end = self._chunks, 0 if is_left else -1
        if self._length and len(chunks[end]) < CHUNK_ELEMENTS:
            chunks[end] = (element, *chunks[0]) if is_left else (*chunks[-1], element)
        elif is_left:
            chunks.appendleft((element,))
        else:
            chunks.append((element,))
        self._length += 1
        self.content_bytes += len(element)

    # ------------------------------------------------------------------ for its database

    def packed(self) -> object:
        return self.tag, [*chain.from_iterable(self._chunks)]

    def unpack(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        self._chunks.append(tuple(part[1]))
        self._length = len(part[1])

    def copy(self) -> "List":
        copy = List()
        copy._chunks, copy._length = self._chunks.copy(), self._length
        copy.content_bytes = self.content_bytes
        return copy

    def walk(self) -> Parts:
        return self._parts(self._chunks.copy())

    def _parts(self, chunks: deque[_Chunk]) -> Parts:
        part: list[bytes] = []
        size = 0
        while chunks:
            for element in chunks.popleft():
                part.append(element)
                size += len(element) + ENCODED_MEMBER_BYTES
                if size >= PART_BYTES:
                    yield (self.tag, part), size
                    part, size = [], 0
        if part:
            yield (self.tag, part), size

    def restore(self, part: object) -> None:
        _, elements = msgspec.convert(part, _Part)
        for first in range(0, len(elements), CHUNK_ELEMENTS):
            self._chunks.append(tuple(elements[first : first + CHUNK_ELEMENTS]))
        self._length += len(elements)
        self.content_bytes += sum(map(len, elements))

    def digest_items(self) -> Iterator[object]:
        return chain.from_iterable(self._chunks)

    def free(self, count: int) -> bool:
        while self._chunks and count > 0:
            count -= len(self._chunks.pop())
        return bool(self._chunks)
