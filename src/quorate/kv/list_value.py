"""A list, as a deque of short tuples.

A change replaces a tuple and never changes one. So a snapshot or a copy only copies the deque, and
the garbage collector stops looking at the elements.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import Any, ClassVar, Final

import msgspec

from quorate.kv.collection import ENCODED_MEMBER_BYTES, PART_BYTES, Collection, Parts, total_length

CHUNK_ELEMENTS: Final = 128
"""No chunk is longer, and none is empty."""
_SHORTEST_INNER: Final = CHUNK_ELEMENTS // 2
"""Only the first and the last chunk may be shorter."""

_Chunk = tuple[bytes, ...]
_Part = tuple[int, list[bytes]]
_Change = tuple[int, int, list[_Chunk], int, int]
"""How many chunks stay on the left and on the right, the old ones between, length and bytes."""


class List(Collection):
    """Elements by position, from 0. To reach one costs by its distance from the nearer end."""

    type_name: ClassVar[str] = "list"
    member_bytes: ClassVar[int] = 56
    tag: ClassVar[int] = 1

    def __init__(self) -> None:
        super().__init__()
        self._chunks: deque[_Chunk] = deque()
        self._length = 0
        self._changes: list[_Change] | None = None  # while it records

    def __len__(self) -> int:
        return self._length

    def _locate(self, position: int) -> tuple[int, int]:
        """Returns the number of the chunk with an element, and the element's offset in it."""
        assert 0 <= position < self._length
        if 2 * position < self._length:
            number = 0
            for chunk in self._chunks:
                if position < len(chunk):
                    break
                number += 1  # noqa: SIM113 - as in the other direction
                position -= len(chunk)
        else:
            number = len(self._chunks)
            position -= self._length
            for chunk in reversed(self._chunks):
                number -= 1
                position += len(chunk)
                if position >= 0:
                    break
        return number, position

    def at(self, position: int) -> bytes:
        """Returns an existing element."""
        number, offset = self._locate(position)
        return self._chunks[number][offset]

    def end(self, *, is_left: bool) -> bytes:
        """Returns the first or the last element."""
        return self._chunks[0][0] if is_left else self._chunks[-1][-1]

    def between(self, start: int, stop: int) -> list[bytes]:
        """Returns the elements from one position to before another, both within the list."""
        found: list[bytes] = []
        if start < stop:
            number, offset = self._locate(start)
            for chunk in self._chunks_from(number):
                found.extend(chunk[offset : offset + stop - start - len(found)])
                if len(found) == stop - start:
                    break
                offset = 0
        return found

    def _chunks_from(self, number: int) -> Iterator[_Chunk]:
        rest = len(self._chunks) - number
        if number <= rest:
            return islice(self._chunks, number, None)
        return reversed([*islice(reversed(self._chunks), rest)])

    def from_end(self, *, is_left: bool) -> Iterator[bytes]:
        """Returns all elements, beginning at one end. The list must not change meanwhile."""
        if is_left:
            return chain.from_iterable(self._chunks)
        return chain.from_iterable(map(reversed, reversed(self._chunks)))

    # ------------------------------------------------------------------ changes

    def _record(self, number: int, old: list[_Chunk], total: int) -> None:
        """Records that of `total` chunks, these are replaced; the first one has this number."""
        assert self._changes is not None
        right = total - number - len(old)
        self._changes.append((number, right, old, self._length, self.content_bytes))

    def _record_end(self, count: int, *, is_left: bool) -> None:
        """Records the chunks that have this many elements at one end."""
        chunks = self._chunks
        ends = iter(chunks) if is_left else reversed(chunks)
        old = [*islice(ends, 2 + count // _SHORTEST_INNER)]
        if is_left:
            self._record(0, old, len(chunks))
        else:
            self._record(len(chunks) - len(old), old[::-1], len(chunks))

    def push(self, elements: Sequence[bytes], *, is_left: bool) -> None:
        """Adds elements at one end, one after the other."""
        if self._changes is not None:
            self._record_end(1, is_left=is_left)
        chunks, new = self._chunks, tuple(elements)
        done = CHUNK_ELEMENTS - len(chunks[0 if is_left else -1]) if chunks else 0
        if done and is_left:
            chunks[0] = new[done - 1 :: -1] + chunks[0]
        elif done:
            chunks[-1] += new[:done]
        while done < len(new):
            chunk = new[done : done + CHUNK_ELEMENTS]
            if is_left:
                chunks.appendleft(chunk[::-1])
            else:
                chunks.append(chunk)
            done += CHUNK_ELEMENTS
        self._length += len(new)
        self.content_bytes += total_length(new)

    def drop(self, count: int, *, is_left: bool) -> None:
        """Removes existing elements at one end."""
        if self._changes is not None:
            self._record_end(count, is_left=is_left)
        chunks, end = self._chunks, 0 if is_left else -1
        self._length -= count
        while count:
            dropped = chunks[end]
            if count >= len(dropped):
                del chunks[end]
            elif is_left:
                dropped, chunks[0] = dropped[:count], dropped[count:]
            else:
                chunks[-1], dropped = dropped[:-count], dropped[-count:]
            count -= len(dropped)
            self.content_bytes -= total_length(dropped)

    def replace(self, start: int, stop: int, elements: list[bytes]) -> None:
        """Puts any number of elements in the place of one or more."""
        chunks, count = self._chunks, stop - start
        number, offset = self._locate(start)
        chunks.rotate(-number)
        run: list[bytes] = []
        old: list[_Chunk] = []
        # With the chunk that follows, if too few elements would remain for one of their own.
        while len(run) < offset + count or (
            len(run) - count + len(elements) < _SHORTEST_INNER and len(chunks) > number
        ):
            old.append(chunks.popleft())
            run.extend(old[-1])
        if self._changes is not None:
            self._record(number, old, len(chunks) + len(old))
        self._length += len(elements) - count
        self.content_bytes += total_length(elements) - total_length(run[offset : offset + count])
        run[offset : offset + count] = elements
        parts = -(-len(run) // CHUNK_ELEMENTS)
        for part in range(parts, 0, -1):
            chunks.appendleft(tuple(run[(part - 1) * len(run) // parts : part * len(run) // parts]))
        chunks.rotate(number)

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

    def begin_recording(self) -> None:
        self._changes = []

    def undo(self) -> None:
        chunks = self._chunks
        while self._changes:
            left, right, old, self._length, self.content_bytes = self._changes.pop()
            chunks.rotate(-left)
            for _ in range(len(chunks) - left - right):
                chunks.popleft()
            chunks.extendleft(reversed(old))
            chunks.rotate(left)

    def end_recording(self) -> None:
        self._changes = None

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
        self.push(elements, is_left=False)

    def digest_items(self) -> Iterator[object]:
        return chain.from_iterable(self._chunks)

    def free(self, count: int) -> bool:
        while self._chunks and count > 0:
            count -= len(self._chunks.pop())
        return bool(self._chunks)
