"""How many entries a group has read, and how many it has yet to read: its *lag*.

Both count entries that are trimmed by now. They are unknown where an entry was deleted in between.
The rules are those of Redis 7.2, including the cases that it could compute and does not.
"""

from collections.abc import Sequence

from quorate.kv.data.streams.groups import UNKNOWN_COUNT, Group
from quorate.kv.data.streams.ids import MIN_ID
from quorate.kv.data.streams.stream import Stream
from quorate.protocol.integers import MAX_INTEGER
from quorate.slices import in_parts


def entries_read_after(stream: Stream, group: Group, ids: Sequence[bytes]) -> int:
    """Returns the `entries_read` of a group that is given these new entries."""
    count = group.entries_read
    if count != UNKNOWN_COUNT and stream.max_deleted_id < ids[0]:  # by far the most frequent
        return min(count + len(ids), MAX_INTEGER)
    first_id = stream.first_id
    for part in in_parts(ids):
        for entry_id in part:
            if count != UNKNOWN_COUNT and not _has_gap_from(stream, first_id, entry_id):
                count = min(count + 1, MAX_INTEGER)
            else:
                count = _count_up_to(stream, first_id, entry_id)
    return count


def lag_of(stream: Stream, group: Group) -> int | None:
    """Returns how many entries are new to a group; None if that is unknown."""
    if not stream.entries_added:
        return 0
    count, first_id = group.entries_read, stream.first_id
    if count == UNKNOWN_COUNT or _has_gap_from(stream, first_id, group.last_id):
        count = _count_up_to(stream, first_id, group.last_id)
    return None if count == UNKNOWN_COUNT else stream.entries_added - count


def _has_gap_from(stream: Stream, first_id: bytes, entry_id: bytes) -> bool:
    """Whether an entry with this id or a greater one was deleted from among the others."""
    return stream.length > 0 and stream.max_deleted_id >= max(first_id, entry_id)


def _count_up_to(stream: Stream, first_id: bytes, entry_id: bytes) -> int:
    """Returns how many entries were ever added up to an id, which is known only at the ends."""
    if entry_id > stream.last_id:
        return UNKNOWN_COUNT
    if entry_id == stream.last_id or not stream.length:
        return stream.entries_added
    if entry_id > first_id or _has_gap_from(stream, first_id, MIN_ID):
        return UNKNOWN_COUNT
    return stream.entries_added - stream.length + int(entry_id == first_id)
