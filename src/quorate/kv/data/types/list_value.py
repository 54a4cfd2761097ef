"""The list type, stored in packed form or as a sequence of chunks (`list_chunks`).

A change replaces whole chunks, which are immutable. A snapshot or a copy therefore only has to copy
the sequence, and the garbage collector never scans the elements.
"""

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, ClassVar, Final

import msgspec

from quorate.defragmentation import Mover
from quorate.kv.data.types.collection import (
    ENCODED_MEMBER_BYTES,
    PART_BYTES,
    Collection,
    Parts,
    total_length,
)
from quorate.kv.data.types.list_chunks import (
    CHUNK_ELEMENTS,
    Chunk,
    chunk_of,
    count_of,
    edited_end,
    element_at,
    elements_in,
    length_in,
)
from quorate.kv.data.types.packed import (
    LIST,
    MAX_PACKED_BYTES,
    Packed,
    content_bytes_of,
    fits,
    moved_packed,
    offset_of,
    pack,
    replaced,
    strings_between,
    strings_of,
)
from quorate.kv.parts import length_of_few, release
from quorate.protocol.levels import Since
from quorate.slices import PART_ITEMS, in_parts, pause_point

_SHORTEST_INNER: Final = CHUNK_ELEMENTS // 2
"""Only the first and the last chunk may be shorter."""
_PART_CHUNKS: Final = PART_ITEMS // CHUNK_ELEMENTS
_FIRST_RUN: Final = 16
_CHUNKS_PER_RECORD: Final = 16
"""Once there is one undo record per this many chunks, the whole list is saved instead.

Later changes then need no records.
"""

_LEAST_ELEMENT_BYTES: Final = 2
_CONTENT_PER_OVERHEAD: Final = 5
"""Chunks that are too long to be packed have at least this many bytes per byte of overhead."""

_Part = tuple[int, list[bytes]]
_Change = tuple[int, int, list[Chunk], int, int]
"""An undo record.

It holds the counts of unchanged chunks on the left and right, the old chunks between them, and the
list's old length and byte size.
"""


class List(Collection):
    """A list with zero-based positions. Access time grows with the distance from the nearer end."""

    type_name: ClassVar[str] = "list"
    member_bytes: ClassVar[int] = 56
    tag: ClassVar[int] = 1

    def __init__(self, packed: Packed | None = None) -> None:
        super().__init__(packed)
        self._chunks: list[Chunk] = []
        self._length: int = 0 if packed is None else packed.count
        self._changes: list[_Change] | None = None  # None unless recording
        self._is_all_recorded = False
        self._shared_bytes = 0  # how much of the recorded content `replace` can still duplicate

    def __len__(self) -> int:
        return self._length

    def size_for(self, count: int, content_bytes: int) -> int:
        # Chunks differ between nodes, so the computed memory must not depend on them.
        overhead = self.member_bytes * count
        if self.level >= Since.COMPACT_LISTS:
            share = content_bytes // _CONTENT_PER_OVERHEAD
            overhead = min(overhead, max(share, _LEAST_ELEMENT_BYTES * count))
        return content_bytes + overhead

    def _locate(self, position: int) -> tuple[int, int]:
        """Returns the number of the chunk with an element, and the element's offset in it."""
        assert 0 <= position < self._length
        chunks, number = self._chunks, 0
        if 2 * position < self._length:
            while position >= (count := count_of(chunks[number])):
                number, position = number + 1, position - count
        else:
            number, position = len(chunks), position - self._length
            while position < 0:
                number -= 1
                position += count_of(chunks[number])
        return number, position

    def _spans(self, start: int, stop: int) -> Iterator[tuple[Chunk, int, int]]:
        """Yields the chunks of a range within the list, each with the range's offsets in it."""
        if start >= stop:
            return
        if self.packed is not None:
            yield self.packed, start, stop
            return
        (number, offset), rest = self._locate(start), stop - start
        while rest:
            chunk = self._chunks[number]
            count = min(rest, count_of(chunk) - offset)
            yield chunk, offset, offset + count
            number, offset, rest = number + 1, 0, rest - count
            if stop - start > PART_ITEMS:
                pause_point()

    def at(self, position: int) -> bytes:
        """Returns an existing element."""
        if self.packed is not None:
            return element_at(self.packed, position)
        number, offset = self._locate(position)
        return element_at(self._chunks[number], offset)

    def end(self, *, is_left: bool) -> bytes:
        """Returns the first or the last element."""
        return self.at(0 if is_left else self._length - 1)

    def between(self, start: int, stop: int) -> list[bytes]:
        """Returns the elements from one position up to another, exclusive, both within the list."""
        if self.packed is not None:
            return strings_between(self.packed, start, stop) if start < stop else []
        found: list[bytes] = []
        for chunk, first, last in self._spans(start, stop):
            found += elements_in(chunk, first, last)
        return found

    def length_between(self, start: int, stop: int) -> int:
        """Returns the total length of what `between` returns, without copying the elements."""
        return sum(length_in(chunk, first, last) for chunk, first, last in self._spans(start, stop))

    def copy_between(self, start: int, stop: int) -> List:
        """Returns a new list with a range of the elements. It shares the whole chunks."""
        copy = List()
        for chunk, first, last in self._spans(start, stop):
            if self.packed is None and last - first == count_of(chunk):
                copy._chunks.append(chunk)
                copy._length += last
                copy.content_bytes += length_in(chunk, first, last)
            else:
                copy.push(elements_in(chunk, first, last), is_left=False)
        return copy

    def from_end(self, *, is_left: bool) -> Iterator[bytes]:
        """Returns all elements, beginning at one end. The list must not change meanwhile."""
        if self.packed is not None:
            return chain.from_iterable(self._packed_runs(is_left=is_left))
        if is_left:
            return chain.from_iterable(map(elements_in, self._chunks))
        return chain.from_iterable(map(reversed, map(elements_in, reversed(self._chunks))))

    # ------------------------------------------------------------------ packed elements

    def _packed_runs(self, *, is_left: bool) -> Iterator[list[bytes]]:
        """Yields the elements from one end in growing runs, because most searches stop early."""
        done, length = 0, self._length
        while done < length:
            stop = min(length, 2 * done + _FIRST_RUN)
            if is_left:
                yield self.between(done, stop)
            else:
                yield self.between(length - stop, length - done)[::-1]
            done = stop

    def _replace_packed(self, start: int, stop: int, elements: list[bytes]) -> bool:
        """Replaces a range of packed elements. Returns False if the list is, or gets, unpacked."""
        packed, count = self.packed, self._length - (stop - start) + len(elements)
        if packed is None:
            return False
        if not fits(count, self.content_bytes + sum(len(element) for element in elements)):
            self._unpack()
            return False
        packed = replaced(packed, start, stop, offset_of(packed, start), elements)
        self.packed, self._length, self.content_bytes = packed, count, content_bytes_of(packed)
        return True

    def _unpack(self) -> None:
        if self.packed is not None:
            self._chunks = _chunks_of(strings_of(self.packed))
            self.packed = None

    def pack(self) -> Packed:
        if self.packed is not None:
            return self.packed
        if len(self._chunks) == 1 and isinstance(chunk := self._chunks[0], Packed):
            return chunk
        return pack(LIST, self.between(0, self._length))

    def make_permanent(self) -> None:
        self._unpack()
        self.is_temporary = False

    # ------------------------------------------------------------------ changes

    def _record(self, first: int, last: int) -> None:
        """Records the chunks from one number up to another, exclusive, before they are replaced.

        If there are already many records, this saves the whole list instead, so that the records
        cannot outgrow the list.
        """
        changes, chunks = self._changes, self._chunks
        if changes is None or self._is_all_recorded:
            return
        if len(changes) * _CHUNKS_PER_RECORD >= len(chunks):
            first, last, self._is_all_recorded = 0, len(chunks), True
        old = chunks[first:last]
        changes.append((first, len(chunks) - last, old, self._length, self.content_bytes))

    def _splice(self, first: int, last: int, new: list[Chunk]) -> None:
        """Replaces a range of chunks, and frees the old ones with pause points."""
        old = self._chunks[first:last]
        self._chunks[first:last] = new
        release(old, _PART_CHUNKS)

    def _count_removed(self, count: int, length: int) -> None:
        self._length -= count
        self.content_bytes -= length
        if self._changes is not None:
            self.kept_bytes += self.size_for(count, length)

    def push(self, elements: Sequence[bytes], *, is_left: bool) -> None:
        """Adds elements at one end, one after the other."""
        if len(elements) > PART_ITEMS:
            for part in in_parts(elements):
                self.push(part, is_left=is_left)
            return
        new, position = list(elements), 0 if is_left else self._length
        if is_left:
            new.reverse()
        if self._replace_packed(position, position, new):
            return
        chunks = self._chunks
        end = 0 if is_left or not chunks else len(chunks) - 1
        self._record(end, end + 1)
        self._length += len(new)
        self.content_bytes += length_of_few(new)
        if not chunks:
            self._chunks = _chunks_of(new)
        elif (count := count_of(chunks[end])) + len(new) <= CHUNK_ELEMENTS:
            offset = 0 if is_left else count
            chunks[end] = edited_end(chunks[end], offset, offset, new)
        elif count >= _SHORTEST_INNER and isinstance(chunks[end], Packed):
            beyond = 0 if is_left else len(chunks)
            self._splice(beyond, beyond, _chunks_of(new, is_short_left=is_left))
        else:
            old = elements_in(chunks[end])
            run = new + old if is_left else old + new
            self._splice(end, end + 1, _chunks_of(run, is_short_left=is_left))

    def drop(self, count: int, *, is_left: bool) -> None:
        """Removes existing elements at one end."""
        start = 0 if is_left else self._length - count
        if not count or self._replace_packed(start, start + count, []):
            return
        chunks = self._chunks
        number, offset = self._locate(count - 1 if is_left else start)
        chunk = chunks[number]
        first, last = (0, number + 1) if is_left else (number, len(chunks))
        low, high = (0, offset + 1) if is_left else (offset, count_of(chunk))
        self._record(first, last)
        if count == high - low < count_of(chunk):  # most pops
            length = length_in(chunk, low, high)
            chunks[number] = edited_end(chunk, low, high, [])
        else:
            length, rest = (
                self.length_between(start, start + count),
                edited_end(chunk, low, high, []),
            )
            self._splice(first, last, [rest] if count_of(rest) else [])
        self._count_removed(count, length)

    def replace(self, start: int, stop: int, elements: list[bytes]) -> None:
        """Replaces a non-empty range. It does not pause, so neither may be very long."""
        if self._replace_packed(start, stop, elements):
            return
        chunks, count = self._chunks, stop - start
        first, offset = self._locate(start)
        last = first
        run: list[bytes] = []
        # Include the next chunk too, if too few elements would remain to form a chunk.
        needed = count + max(offset, _SHORTEST_INNER - len(elements))
        while len(run) < needed and last < len(chunks):
            run += elements_in(chunks[last])
            last += 1
        self._record(first, last)
        if self._changes is not None and self.level >= Since.COMPACT_LISTS:
            # The record keeps a packed chunk beside its copy. Boundaries differ between nodes.
            chunk_bytes = self.size * CHUNK_ELEMENTS // self._length
            copied = min(chunk_bytes, MAX_PACKED_BYTES, self._shared_bytes)
            self.kept_bytes += copied
            self._shared_bytes -= copied
        self._count_removed(count, total_length(run[offset : offset + count]))
        self._length += len(elements)
        self.content_bytes += total_length(elements)
        run[offset : offset + count] = elements
        size, parts = len(run), -(-len(run) // CHUNK_ELEMENTS)
        new = [chunk_of(run[size * n // parts : size * (n + 1) // parts]) for n in range(parts)]
        self._splice(first, last, new)

    # ------------------------------------------------------------------ for its database

    def as_part(self) -> object:
        return self.tag, self.between(0, self._length)

    def adopt(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        self._chunks.append(tuple(part[1]))
        self._length = len(part[1])

    def copy(self) -> List:
        copy = List(self.packed)
        copy._chunks, copy._length = self._chunks.copy(), self._length
        copy.content_bytes, copy.level = self.content_bytes, self.level
        return copy

    def begin_recording(self) -> None:
        self._changes, self._is_all_recorded, self._shared_bytes = [], False, self.size

    def undo(self) -> None:
        while self._changes:
            left, right, old, self._length, self.content_bytes = self._changes.pop()
            self._splice(left, len(self._chunks) - right, old)
            pause_point()
        self._is_all_recorded = False

    def end_recording(self) -> None:
        while self._changes:
            release(self._changes.pop()[2], _PART_CHUNKS)
            if self._changes:
                pause_point()
        self._changes = None

    def walk(self) -> Parts:
        return self._parts(self._chunks[::-1])

    def _parts(self, chunks: list[Chunk]) -> Parts:
        """Consumes the chunks, which are in reverse order."""
        part: list[bytes] = []
        size = 0
        while chunks:
            for element in elements_in(chunks.pop()):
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
        return self.from_end(is_left=True)

    def move(self, mover: Mover) -> Iterator[None]:
        self._length = mover.integer(self._length)
        self.content_bytes = mover.integer(self.content_bytes)
        chunks = self._chunks
        number = len(chunks)
        while (number := min(number, len(chunks)) - 1) >= 0:
            mover.keep(chunk := chunks[number])
            if isinstance(chunk, Packed):
                chunks[number] = moved_packed(mover, chunk)
            else:
                chunks[number] = (*map(mover.string, chunk),)
            yield

    def free(self, count: int) -> bool:
        while self._chunks and count > 0:
            count -= count_of(self._chunks.pop())
        return bool(self._chunks)


def _chunks_of(elements: list[bytes], *, is_short_left: bool = False) -> list[Chunk]:
    """Cuts elements into chunks, which are full except at one end."""
    chunks: list[Chunk] = []
    start = -(-len(elements) % CHUNK_ELEMENTS) if is_short_left else 0
    while start < len(elements):
        chunks.append(chunk_of(elements[max(0, start) : start + CHUNK_ELEMENTS]))
        start += CHUNK_ELEMENTS
    return chunks
