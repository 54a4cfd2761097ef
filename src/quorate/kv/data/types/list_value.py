"""The list type, stored in packed form or as a deque of short tuples (*chunks*).

A change replaces whole chunks, which are immutable. A snapshot or a copy therefore only has to copy
the deque, and the garbage collector stops scanning the elements.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain, islice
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
from quorate.kv.data.types.packed import (
    LIST,
    Packed,
    content_bytes_of,
    fits,
    offset_of,
    pack,
    replaced,
    strings_between,
    strings_of,
)
from quorate.kv.parts import release
from quorate.slices import PART_ITEMS, in_parts, pause_point

CHUNK_ELEMENTS: Final = 128
"""The maximum chunk length. Chunks are never empty."""
_SHORTEST_INNER: Final = CHUNK_ELEMENTS // 2
"""Only the first and the last chunk may be shorter."""
_PART_CHUNKS: Final = PART_ITEMS // CHUNK_ELEMENTS
_FIRST_RUN: Final = 16
_CHUNKS_PER_RECORD: Final = 16
"""Once there is one undo record per this many chunks, the whole list is saved instead.

Later changes then need no records.
"""

_Chunk = tuple[bytes, ...]
_NO_CHUNKS: Final[deque[_Chunk]] = deque()
"""Shared by all packed lists, because a new deque is expensive. It stays empty."""
_Part = tuple[int, list[bytes]]
_Change = tuple[int, int, list[_Chunk], int, int]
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
        self._chunks: deque[_Chunk] = deque() if packed is None else _NO_CHUNKS
        self._length: int = 0 if packed is None else packed.count
        self._changes: list[_Change] | None = None  # None unless recording
        self._is_all_recorded = False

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
        if self.packed is not None:
            return strings_between(self.packed, position, position + 1)[0]
        number, offset = self._locate(position)
        return self._chunks[number][offset]

    def end(self, *, is_left: bool) -> bytes:
        """Returns the first or the last element."""
        if self.packed is not None:
            return self.at(0 if is_left else self._length - 1)
        return self._chunks[0][0] if is_left else self._chunks[-1][-1]

    def between(self, start: int, stop: int) -> list[bytes]:
        """Returns the elements from one position up to another, exclusive, both within the list."""
        if self.packed is not None:
            return strings_between(self.packed, start, stop) if start < stop else []
        found: list[bytes] = []
        if start < stop:
            number, offset = self._locate(start)
            for chunk in self._chunks_from(number):
                found.extend(chunk[offset : offset + stop - start - len(found)])
                if len(found) == stop - start:
                    break
                offset = 0
                if len(found) > PART_ITEMS:
                    pause_point()
        return found

    def _chunks_from(self, number: int) -> Iterator[_Chunk]:
        rest = len(self._chunks) - number
        if number <= rest:
            return islice(self._chunks, number, None)
        return reversed([*islice(reversed(self._chunks), rest)])

    def from_end(self, *, is_left: bool) -> Iterator[bytes]:
        """Returns all elements, beginning at one end. The list must not change meanwhile."""
        if self.packed is not None:
            return chain.from_iterable(self._packed_runs(is_left=is_left))
        if is_left:
            return chain.from_iterable(self._chunks)
        return chain.from_iterable(map(reversed, reversed(self._chunks)))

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
            elements = strings_of(self.packed)
            self._chunks = deque(map(tuple, in_parts(elements, CHUNK_ELEMENTS) if elements else ()))
            self.packed = None

    def pack(self) -> Packed:
        return pack(LIST, self.between(0, self._length)) if self.packed is None else self.packed

    def make_permanent(self) -> None:
        self._unpack()
        self.is_temporary = False

    # ------------------------------------------------------------------ changes

    def _prepare_record(self) -> bool:
        """Returns whether the next change needs an undo record.

        If there are already many records, this saves the whole list instead, so that the records
        cannot outgrow the list.
        """
        changes, chunks = self._changes, self._chunks
        if changes is None or self._is_all_recorded:
            return False
        if len(changes) * _CHUNKS_PER_RECORD < len(chunks):
            return True
        self._record(0, [*chunks], len(chunks))
        self._is_all_recorded = True
        return False

    def _count_removed(self, count: int, length: int) -> None:
        self._length -= count
        self.content_bytes -= length
        if self._changes is not None:
            self.kept_bytes += self.size_for(count, length)

    def _record(self, number: int, old: list[_Chunk], total: int) -> None:
        """Records that the chunks `old`, from `number` on, are replaced in a list of `total`."""
        assert self._changes is not None
        right = total - number - len(old)
        self._changes.append((number, right, old, self._length, self.content_bytes))

    def _record_end(self, count: int, *, is_left: bool) -> None:
        """Records the chunks that contain the outermost `count` elements at one end."""
        chunks = self._chunks
        ends = iter(chunks) if is_left else reversed(chunks)
        old = [*islice(ends, 2 + count // _SHORTEST_INNER)]
        if is_left:
            self._record(0, old, len(chunks))
        else:
            self._record(len(chunks) - len(old), old[::-1], len(chunks))

    def push(self, elements: Sequence[bytes], *, is_left: bool) -> None:
        """Adds elements at one end, one after the other."""
        if len(elements) > PART_ITEMS:
            for part in in_parts(elements):
                self.push(part, is_left=is_left)
            return
        if self.packed is not None:
            position, ordered = 0 if is_left else self._length, [*elements]
            if is_left:
                ordered.reverse()
            if self._replace_packed(position, position, ordered):
                return
        if self._prepare_record():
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
        start = 0 if is_left else self._length - count
        if not count or self._replace_packed(start, start + count, []):
            return
        if self._prepare_record():
            self._record_end(count, is_left=is_left)
        chunks, end = self._chunks, 0 if is_left else -1
        while count:
            dropped = chunks[end]
            if count >= len(dropped):
                del chunks[end]
            elif is_left:
                dropped, chunks[0] = dropped[:count], dropped[count:]
            else:
                chunks[-1], dropped = dropped[:-count], dropped[-count:]
            count -= len(dropped)
            self._count_removed(len(dropped), total_length(dropped))
            if count:
                pause_point()

    def replace(self, start: int, stop: int, elements: list[bytes]) -> None:
        """Replaces a non-empty range with any number of elements."""
        if self._replace_packed(start, stop, elements):
            return
        chunks, count, needs_record = self._chunks, stop - start, self._prepare_record()
        number, offset = self._locate(start)
        chunks.rotate(-number)
        old: list[_Chunk] = []
        run: list[bytes] = [*chunks[0][:offset]]
        for part in in_parts(elements):
            run += part
        rest, length = count, 0
        # Include the next chunk too, if too few elements would remain to form a chunk.
        while rest or (len(run) < _SHORTEST_INNER and len(chunks) > number):
            if old:
                pause_point()
            chunk = chunks.popleft()
            old.append(chunk)
            removed = chunk[offset : offset + rest]
            run += chunk[offset + rest :]
            rest, length, offset = rest - len(removed), length + total_length(removed), 0
        if needs_record:
            self._record(number, old, len(chunks) + len(old))
        else:
            release(old, _PART_CHUNKS)
        self._count_removed(count, length)
        self._length += len(elements)
        self.content_bytes += total_length(elements)
        for left in range(-(-len(run) // CHUNK_ELEMENTS), 0, -1):
            size = len(run) // left
            chunks.appendleft(tuple(run[-size:]))
            del run[-size:]
            if left > _PART_CHUNKS:
                pause_point()
        chunks.rotate(number)

    # ------------------------------------------------------------------ for its database

    def as_part(self) -> object:
        chunks = self._chunks
        return self.tag, chunks[0] if len(chunks) == 1 else [*chain.from_iterable(chunks)]

    def adopt(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        self._chunks.append(tuple(part[1]))
        self._length = len(part[1])

    def copy(self) -> "List":
        copy = List(self.packed)
        copy._chunks, copy._length = self._chunks.copy(), self._length
        copy.content_bytes = self.content_bytes
        return copy

    def begin_recording(self) -> None:
        self._changes, self._is_all_recorded = [], False

    def undo(self) -> None:
        chunks = self._chunks
        while self._changes:
            left, right, old, self._length, self.content_bytes = self._changes.pop()
            chunks.rotate(-left)
            for _ in range(len(chunks) - left - right):
                pause_point()
                chunks.popleft()
            chunks.extendleft(reversed(old))
            chunks.rotate(left)
            pause_point()
        self._is_all_recorded = False

    def end_recording(self) -> None:
        while self._changes:
            release(self._changes.pop()[2], _PART_CHUNKS)
            if self._changes:
                pause_point()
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

    def move(self, mover: Mover) -> Iterator[None]:
        self._length = mover.integer(self._length)
        self.content_bytes = mover.integer(self.content_bytes)
        chunks = self._chunks
        number = len(chunks)
        while (number := min(number, len(chunks)) - 1) >= 0:
            mover.keep(chunks[number])
            chunks[number] = (*map(mover.string, chunks[number]),)
            yield

    def free(self, count: int) -> bool:
        while self._chunks and count > 0:
            count -= len(self._chunks.pop())
        return bool(self._chunks)
