"""The storage behind a stream: key/value pairs (*rows*), sorted by key.

Keys and values are immutable strings. Snapshots and copies can therefore share them, rollback needs
only the old value of each changed row, and the garbage collector has nothing to scan.
"""

from bisect import bisect_right
from collections.abc import Iterator
from typing import ClassVar, Final

from quorate.defragmentation import Mover
from quorate.kv.data.types.collection import ENCODED_MEMBER_BYTES, PART_BYTES, Collection
from quorate.kv.data.types.sorted_order import count_less
from quorate.slices import pause_point

CHUNK_ROWS: Final = 256
"""A chunk with more rows is split."""
ROW_STEPS: Final = 6
"""The work charged for finding, setting or removing a row."""

Row = tuple[bytes, bytes]
_NO_ROW: Final = (b"", b"")


class _Chunk:
    """Neighbouring rows. A chunk that a walk or a copy shares is copied before it changes."""

    __slots__ = ("_last_key", "_last_position", "is_shared", "keys", "values")

    def __init__(self, keys: list[bytes], values: dict[bytes, bytes]) -> None:
        self.keys = keys
        """The keys in ascending order."""
        self.values = values
        """The values by key. A search is only needed to find a row's neighbours."""
        self.is_shared = False
        self._last_key = b""
        self._last_position = 0

    def position_of(self, key: bytes) -> int:
        """Returns the number of smaller keys. Cached, since commands often repeat a search.

        The result stays valid if this same key is then added or removed.
        """
        if key != self._last_key:
            self._last_key, self._last_position = key, count_less(self.keys, key)
        return self._last_position

    def row_at(self, position: int, prefix: bytes) -> Row:
        """Returns an existing row, if its key has the prefix."""
        key = self.keys[position]
        return (key, self.values[key]) if key.startswith(prefix) else _NO_ROW

    def part(self, start: int, stop: int) -> _Chunk:
        keys = self.keys[start:stop]
        return _Chunk(keys, {key: self.values[key] for key in keys})

    def moved(self, mover: Mover) -> _Chunk:
        mover.keep(self)
        values = {mover.string(key): mover.string(self.values[key]) for key in self.keys}
        return _Chunk([*values], values)


class SortedRows(Collection):
    """A sorted map. Values are never empty: an empty string stands for a missing row."""

    member_bytes: ClassVar[int] = 110

    def __init__(self) -> None:
        super().__init__()
        self._chunks = [_Chunk([], {})]  # a chunk may be empty only if it is the only one
        self._bounds: list[bytes] = []  # the lower key bound of each chunk except the first
        self._row_count = 0
        self._old_values: dict[bytes, bytes] | None = None  # None unless recording

    def __len__(self) -> int:
        return self._row_count

    def _chunk_number(self, key: bytes) -> int:
        return bisect_right(self._bounds, key) if self._bounds else 0

    def get(self, key: bytes) -> bytes:
        return self._chunks[self._chunk_number(key)].values.get(key, b"")

    def first(self, prefix: bytes) -> Row:
        """Returns the first of all rows, if its key has the prefix."""
        return self._chunks[0].row_at(0, prefix) if self._row_count else _NO_ROW

    def first_from(self, key: bytes, prefix: bytes) -> Row:
        """Returns the first row from this key on, if the row's key has the prefix."""
        number = self._chunk_number(key)
        chunk = self._chunks[number]
        position = chunk.position_of(key)
        if position == len(chunk.keys):
            if number == len(self._bounds):
                return _NO_ROW
            chunk, position = self._chunks[number + 1], 0
        return chunk.row_at(position, prefix)

    def first_after(self, key: bytes, prefix: bytes) -> Row:
        """Returns the first row after this key, if the row's key has the prefix."""
        return self.first_from(key + b"\0", prefix)

    def last_before(self, key: bytes, prefix: bytes) -> Row:
        """Returns the last row before this key, if the row's key has the prefix."""
        number = self._chunk_number(key)
        chunk = self._chunks[number]
        position = chunk.position_of(key) - 1
        if position < 0:
            if not number:
                return _NO_ROW
            chunk = self._chunks[number - 1]
        return chunk.row_at(position, prefix)

    def rows_with(self, prefix: bytes) -> Iterator[Row]:
        """Yields the rows whose keys have a prefix. Rows may change meanwhile."""
        key, value = self.first_from(prefix, prefix)
        while value:
            yield key, value
            key, value = self.first_after(key, prefix)

    # ------------------------------------------------------------------ changes

    def set(self, key: bytes, value: bytes) -> None:
        """Adds or replaces a row, or removes it if the value is empty."""
        number = self._chunk_number(key)
        chunk = self._chunks[number]
        if chunk.is_shared:
            chunk = _Chunk(chunk.keys.copy(), chunk.values.copy())
            self._chunks[number] = chunk
        old = chunk.values.get(key, b"")
        if old and value:
            chunk.values[key] = value
        elif old:
            self._remove(number, key)
        elif value:
            self._insert(number, key, value)
        self.content_bytes += len(value) - len(old)
        old_values = self._old_values
        if old_values is not None:
            self._record(old_values, key, old, value)

    def _insert(self, number: int, key: bytes, value: bytes) -> None:
        chunk = self._chunks[number]
        chunk.keys.insert(chunk.position_of(key), key)
        chunk.values[key] = value
        self._row_count += 1
        self.content_bytes += len(key)
        if len(chunk.keys) > CHUNK_ROWS:
            half = CHUNK_ROWS // 2
            self._chunks[number] = chunk.part(0, half)
            self._chunks.insert(number + 1, chunk.part(half, len(chunk.keys)))
            self._bounds.insert(number, chunk.keys[half])

    def _remove(self, number: int, key: bytes) -> None:
        chunk = self._chunks[number]
        chunk.keys.pop(chunk.position_of(key))
        del chunk.values[key]
        self._row_count -= 1
        self.content_bytes -= len(key)
        if not chunk.keys and self._bounds:
            del self._chunks[number]
            del self._bounds[max(0, number - 1)]

    def _record(self, old_values: dict[bytes, bytes], key: bytes, old: bytes, new: bytes) -> None:
        if key not in old_values:
            old_values[key] = old
            if old:
                self.kept_bytes += self.size_for(1, len(key) + len(old))
        if not new and not old_values[key]:  # the record would keep the key alive, uncounted
            del old_values[key]

    # ------------------------------------------------------------------ for its database

    @property
    def can_be_packed(self) -> bool:
        return False

    def _shared_chunks(self) -> list[_Chunk]:
        for chunk in self._chunks:
            chunk.is_shared = True
        return self._chunks.copy()

    def _fill(self, copy: SortedRows) -> None:
        copy._chunks, copy._bounds = self._shared_chunks(), self._bounds.copy()
        copy._row_count, copy.content_bytes = self._row_count, self.content_bytes

    def begin_recording(self) -> None:
        self._old_values = {}

    def undo(self) -> None:
        old_values, self._old_values = self._old_values, None
        while old_values:
            key, value = old_values.popitem()
            self.set(key, value)
            pause_point()

    def end_recording(self) -> None:
        old_values, self._old_values = self._old_values, None
        while old_values is not None and len(old_values) > CHUNK_ROWS:
            old_values.popitem()
            pause_point()

    def _walk_rows(self) -> Iterator[tuple[list[bytes], int]]:
        """Returns the current rows in one or more parts, each with its approximate encoded size.

        Keys and values alternate within a part. Part boundaries depend only on the rows.
        """
        return _parts(self._shared_chunks())

    def _restore_rows(self, rows: list[bytes]) -> None:
        for key, value in zip(rows[::2], rows[1::2], strict=True):
            self.set(key, value)

    def digest_items(self) -> Iterator[object]:
        for chunk in self._chunks:
            for key in chunk.keys:
                yield key, chunk.values[key]

    def _move_rows(self, mover: Mover) -> Iterator[None]:
        self._row_count = mover.integer(self._row_count)
        self.content_bytes = mover.integer(self.content_bytes)
        number = len(self._chunks)
        while (number := min(number, len(self._chunks)) - 1) >= 0:
            self._chunks[number] = self._chunks[number].moved(mover)
            if number:
                self._bounds[number - 1] = mover.string(self._bounds[number - 1])
            yield

    def free(self, count: int) -> bool:
        while self._chunks and count > 0:
            count -= len(self._chunks.pop().keys)
        return bool(self._chunks)


def _parts(chunks: list[_Chunk]) -> Iterator[tuple[list[bytes], int]]:
    part: list[bytes] = []
    size = 0
    chunks.reverse()
    while chunks:
        chunk = chunks.pop()  # so that rows which were replaced meanwhile are freed one by one
        for key in chunk.keys:
            value = chunk.values[key]
            if size >= PART_BYTES:
                yield part, size
                part, size = [], 0
            part += (key, value)
            size += len(key) + len(value) + ENCODED_MEMBER_BYTES
    yield part, size
