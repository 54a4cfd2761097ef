"""Builds replies from stream entries, charging for the work and enforcing the reply size limit."""

from collections.abc import Iterator
from typing import Final

from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.streams.stream import Entry
from quorate.kv.definitions.context import Context
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.replies import Reply
from quorate.protocol.stream_ids import format_id

_ITEM_STEPS: Final = 40
_FIELD_STEPS: Final = 2
_ITEM_BYTES: Final = 128
"""The size of an id and its accompanying arrays or numbers, as `reply_bytes` counts them."""
_FIELD_BYTES: Final = 16


class ReplyMeter:
    """Tracks the work and size of a reply as it is built, before any data changes.

    The methods raise `RefusedError` if the work limit or the reply size limit is exceeded.
    """

    __slots__ = ("_context", "_size")

    def __init__(self, context: Context) -> None:
        self._context = context
        self._size = 0

    @property
    def is_empty(self) -> bool:
        return not self._size

    def count(self, length: int = 0, fields: int = 0) -> None:
        """Counts an item that has an id, and strings of this total length."""
        self._context.spend(_ITEM_STEPS + _FIELD_STEPS * fields + length // COPIED_PER_STEP)
        self._size += _ITEM_BYTES + _FIELD_BYTES * fields + length
        self._context.check_reply(self._size)

    def has_room_for(self, fields: list[bytes]) -> bool:
        """Whether the reply would stay within half of its size limit after adding this entry."""
        size = _ITEM_BYTES + _FIELD_BYTES * len(fields) + total_length(fields)
        return self._size + size <= self._context.max_reply_bytes // 2

    def entry(self, entry_id: bytes, fields: list[bytes]) -> Reply:
        self.count(total_length(fields), len(fields))
        return [format_id(entry_id), fields]

    def entries(self, entries: Iterator[Entry], count: int) -> list[Reply]:
        """Returns the first `count` entries, or all entries if `count` is 0."""
        items: list[Reply] = []
        for entry_id, fields in entries:
            items.append(self.entry(entry_id, fields))
            if len(items) == count:
                break
        return items
