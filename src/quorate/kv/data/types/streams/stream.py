"""The stream type: entries sorted by id, and their consumer groups.

Apart from a few counters (the *head*), the whole stream is stored in `SortedRows`. Snapshots,
rollback, copies and computed memory therefore only deal with rows. `groups` describes the rows for
consumer groups. The entries are packed into `blocks`, under these row keys:

    e id        a block that ends with this id
    e MAX_ID    the block to which entries are added
"""

from collections.abc import Callable, Iterator, Sequence
from typing import ClassVar, Final

import msgspec

from quorate.defragmentation import Mover
from quorate.kv.data.types.collection import Parts
from quorate.kv.data.types.streams import blocks
from quorate.kv.data.types.streams.groups import GROUP_PREFIX, Group, new_group_row
from quorate.kv.data.types.streams.rows import ROW_STEPS, SortedRows
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.stream_ids import MAX_ID, MIN_ID
from quorate.slices import pause_point

_BLOCKS: Final = b"e"  # sorts before all other prefixes
_OPEN_BLOCK: Final = _BLOCKS + MAX_ID
_AFTER_BLOCKS: Final = b"f"
_HEAD_BYTES: Final = 64
"""About how many bytes the head takes in a part."""
_EMPTY_BYTES: Final = 200
"""A stream's extra computed memory over other collections, mostly for its first chunk's dict."""

Entry = tuple[bytes, list[bytes]]
"""An id, and fields that are each followed by their value."""
_Head = tuple[int, int, int, int, int, bytes, bytes]
_Part = tuple[int, _Head, list[bytes]]


class Trimming:
    """Selects the old entries to remove: those beyond `max_length`, and those below `min_id`."""

    __slots__ = ("is_approximate", "limit", "max_length", "min_id")

    def __init__(self) -> None:
        self.max_length = MAX_INTEGER
        self.min_id = MIN_ID
        self.is_approximate = False
        """Whether only whole blocks are removed."""
        self.limit = 0
        """The most entries to remove; 0 for no limit. Applies only to approximate trimming."""

    def count_in(self, block: bytes, length: int, removed: int) -> int:
        """Returns how many entries to trim from a block, given `length` left and `removed` gone."""
        whole = blocks.entry_count(block)
        count = min(whole, max(length - self.max_length, blocks.position_of(block, self.min_id)))
        if self.is_approximate and (count < whole or 0 < self.limit < removed + whole):
            return 0
        return count


class Stream(SortedRows):
    """A stream. `len` counts the rows plus the head, so an empty stream keeps its key.

    A stream that has only pending entries is therefore also freed incrementally.
    """

    type_name: ClassVar[str] = "stream"
    tag: ClassVar[int] = 4

    def __init__(self) -> None:
        super().__init__()
        self.length = 0
        """The number of entries. This count and the next two are read-only."""
        self.block_count = 0
        self.group_count = 0
        self.entries_added = 0
        """The number of entries ever added."""
        self.last_id = MIN_ID
        """An upper bound on the existing ids. New entries need a greater id."""
        self.max_deleted_id = MIN_ID
        """The greatest id that `delete` has removed, or `MIN_ID`."""
        self._last_group = 0  # the number of the newest group
        self._old_head: _Head | None = None  # None unless recording

    def __len__(self) -> int:
        return self._row_count + 1

    @property
    def size(self) -> int:
        return _EMPTY_BYTES + self.size_for(len(self), self.content_bytes)

    # ------------------------------------------------------------------ entries

    @property
    def first_id(self) -> bytes:
        """The id of the first entry; `MIN_ID` if there is none."""
        _, block = self.first(_BLOCKS)
        return blocks.id_at(block, 0) if block else MIN_ID

    @property
    def top_id(self) -> bytes:
        """The id of the last entry; `MIN_ID` if there is none."""
        _, block = self.last_before(_AFTER_BLOCKS, _BLOCKS)
        return blocks.last_id_in(block) if block else MIN_ID

    def _locate(self, entry_id: bytes) -> tuple[bytes, bytes, int]:
        """Returns the key and the block for an id, and the position at which the id belongs."""
        key, block = self.first_from(_BLOCKS + entry_id, _BLOCKS)
        return key, block, blocks.position_of(block, entry_id)

    def has_entry(self, entry_id: bytes) -> bool:
        _, block, position = self._locate(entry_id)
        return _is_at(block, position, entry_id)

    def fields_of(self, entry_id: bytes) -> list[bytes] | None:
        """Returns the fields and values of an entry; None if there is no such entry."""
        _, block, position = self._locate(entry_id)
        return blocks.fields_at(block, position) if _is_at(block, position, entry_id) else None

    def entries(self, start: bytes = MIN_ID, end: bytes = MAX_ID) -> Iterator[Entry]:
        """Yields the entries between two ids, inclusive."""
        key, block, first = self._locate(start)
        while block:
            for position in range(first, blocks.entry_count(block)):
                entry_id = blocks.id_at(block, position)
                if entry_id > end:
                    return
                yield entry_id, blocks.fields_at(block, position)
            key, block = self.first_after(key, _BLOCKS)
            first = 0

    def reversed_entries(self, start: bytes = MIN_ID, end: bytes = MAX_ID) -> Iterator[Entry]:
        """Yields the entries between two ids, inclusive, the last one first."""
        key, block, stop = self._locate(end)
        if _is_at(block, stop, end):
            stop += 1
        while True:
            for position in range(stop - 1, -1, -1):
                entry_id = blocks.id_at(block, position)
                if entry_id < start:
                    return
                yield entry_id, blocks.fields_at(block, position)
            key, block = self.last_before(key or _AFTER_BLOCKS, _BLOCKS)
            if not block:
                return
            stop = blocks.entry_count(block)

    def count_after(self, entry_id: bytes, most: int) -> int:
        """Returns how many entries have greater ids, but no more than `most`."""
        key, block, position = self._locate(entry_id)
        count = blocks.entry_count(block) - position - int(_is_at(block, position, entry_id))
        while block and count < most:
            key, block = self.first_after(key, _BLOCKS)
            count += blocks.entry_count(block)
        return min(count, most)

    def add(self, entry_id: bytes, fields: Sequence[bytes]) -> None:
        """Adds an entry whose id is greater than `last_id`."""
        data = blocks.encode_fields(fields)
        block = self.get(_OPEN_BLOCK)
        if block and blocks.has_room(block, data):
            self.set(_OPEN_BLOCK, blocks.with_entry(block, entry_id, data))
        else:
            pause_point()
            if block:
                self.set(_BLOCKS + blocks.last_id_in(block), block)
            self.set(_OPEN_BLOCK, blocks.new_block(entry_id, data))
            self.block_count += 1
        self.length += 1
        self.entries_added = min(self.entries_added + 1, MAX_INTEGER)
        self.last_id = entry_id

    def delete(self, entry_id: bytes) -> bool:
        """Removes an entry. Returns whether it existed."""
        key, block, position = self._locate(entry_id)
        if not _is_at(block, position, entry_id):
            return False
        self._remove_entries(key, block, position, position + 1)
        self.max_deleted_id = max(self.max_deleted_id, entry_id)
        return True

    def _remove_entries(self, key: bytes, block: bytes, start: int, stop: int) -> None:
        rest = blocks.without_entries(block, start, stop)
        self.length -= stop - start
        if not rest:
            self.block_count -= 1
        elif stop == blocks.entry_count(block) and key != _OPEN_BLOCK:
            # `last_id` can be set back, so the old key may become the id of a later entry.
            self.set(key, b"")
            key = _BLOCKS + blocks.last_id_in(rest)
        self.set(key, rest)

    def price_trimming(self, trimming: Trimming, added: int, spend: Callable[[int], None]) -> bool:
        """Charges for a `trim` that will follow the addition of `added` entries.

        Returns whether the trim may remove existing entries.
        """
        removed = 0
        key, block = self.first(_BLOCKS)
        while count := trimming.count_in(block, self.length + added - removed, removed):
            spend(4 * ROW_STEPS)
            removed += count
            if count < blocks.entry_count(block):
                break
            key, block = self.first_after(key, _BLOCKS)
        return removed > 0

    def trim(self, trimming: Trimming) -> int:
        """Removes the oldest entries, and returns how many. It may pause."""
        removed = 0
        while True:
            key, block = self.first(_BLOCKS)
            count = trimming.count_in(block, self.length, removed)
            if not count:
                return removed
            self._remove_entries(key, block, 0, count)
            removed += count
            if count < blocks.entry_count(block):
                return removed
            pause_point()

    # ------------------------------------------------------------------ groups

    def has_group(self, name: bytes) -> bool:
        return bool(self.get(GROUP_PREFIX + name))

    def group(self, name: bytes) -> Group | None:
        key = GROUP_PREFIX + name
        row = self.get(key)
        return Group(self, key, row) if row else None

    def groups(self) -> Iterator[Group]:
        """Yields the groups in the order of their names."""
        for key, row in self.rows_with(GROUP_PREFIX):
            yield Group(self, key, row)

    def add_group(self, name: bytes, last_id: bytes, entries_read: int) -> Group:
        """Adds a group that does not exist."""
        self._last_group += 1
        self.group_count += 1
        row = new_group_row(self._last_group, last_id, entries_read)
        key = GROUP_PREFIX + name
        self.set(key, row)
        return Group(self, key, row)

    def remove_group(self, row_keys: list[bytes]) -> None:
        """Removes the group with these `Group.row_keys`. It may pause."""
        while row_keys:
            self.set(row_keys.pop(), b"")
            pause_point()
        self.group_count -= 1

    # ------------------------------------------------------------------ for its database

    def _head(self) -> _Head:
        return (
            self.length,
            self.block_count,
            self.group_count,
            self._last_group,
            self.entries_added,
            self.last_id,
            self.max_deleted_id,
        )

    def _set_head(self, head: _Head) -> None:
        (
            self.length,
            self.block_count,
            self.group_count,
            self._last_group,
            self.entries_added,
            self.last_id,
            self.max_deleted_id,
        ) = head

    def copy(self) -> Stream:
        copy = Stream()
        self._fill(copy)
        copy._set_head(self._head())
        return copy

    def begin_recording(self) -> None:
        super().begin_recording()
        self._old_head = self._head()

    def undo(self) -> None:
        super().undo()
        if self._old_head is not None:
            self._set_head(self._old_head)

    def end_recording(self) -> None:
        super().end_recording()
        self._old_head = None

    def walk(self) -> Parts:
        return self._parts(self._head(), self._walk_rows())

    def _parts(self, head: _Head, parts: Iterator[tuple[list[bytes], int]]) -> Parts:
        for rows, size in parts:
            yield (self.tag, head, rows), size + _HEAD_BYTES

    def restore(self, part: object) -> None:
        _, head, rows = msgspec.convert(part, _Part)
        self._set_head(head)
        self._restore_rows(rows)

    def move(self, mover: Mover) -> Iterator[None]:
        self.length = mover.integer(self.length)
        self.entries_added = mover.integer(self.entries_added)
        self.last_id = mover.string(self.last_id)
        self.max_deleted_id = mover.string(self.max_deleted_id)
        return self._move_rows(mover)

    def digest_head(self) -> tuple[object, ...]:
        return len(self), self.type_name, self._head()


def _is_at(block: bytes, position: int, entry_id: bytes) -> bool:
    return position < blocks.entry_count(block) and blocks.id_at(block, position) == entry_id
