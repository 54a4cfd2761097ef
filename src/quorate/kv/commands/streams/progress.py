"""Computes how many entries a consumer group has read, and how many remain (its *lag*).

Deleting an entry from the middle of the stream can make both numbers unknown. The rules follow
Redis 7.4.7, because 7.2 miscounts a group whose unread entries were trimmed.
"""

from quorate.kv.data.types.streams.groups import UNKNOWN_COUNT, Group
from quorate.kv.data.types.streams.stream import Stream
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.stream_ids import MIN_ID
from quorate.slices import PART_ITEMS, pause_point


def entries_read_after(stream: Stream, group: Group, ids: list[bytes]) -> int:
    """Returns a group's `entries_read` after these new entries are delivered."""
    count, last_id, first_id = group.entries_read, group.last_id, stream.first_id
    for done, entry_id in enumerate(ids):
        if done and done % PART_ITEMS == 0:
            pause_point()
        if count == UNKNOWN_COUNT or last_id < first_id or _has_gap_from(stream, last_id):
            count = _count_up_to(stream, first_id, entry_id)
        else:
            count = min(count + 1, MAX_INTEGER)
        last_id = entry_id
    return count


def lag_of(stream: Stream, group: Group) -> int | None:
    """Returns how many entries a group has not read yet; None if that is unknown."""
    count, first_id = group.entries_read, stream.first_id
    if not stream.length or max(group.last_id, stream.max_deleted_id) < first_id:
        return stream.length
    if count == UNKNOWN_COUNT or _has_gap_from(stream, group.last_id):
        count = _count_up_to(stream, first_id, group.last_id)
    return None if count == UNKNOWN_COUNT else stream.entries_added - count


def _has_gap_from(stream: Stream, entry_id: bytes) -> bool:
    """Whether an entry with this id or a greater one was deleted."""
    return stream.max_deleted_id != MIN_ID and stream.max_deleted_id >= entry_id


def _count_up_to(stream: Stream, first_id: bytes, entry_id: bytes) -> int:
    """Returns how many entries were ever added up to an id; known only at the stream's ends."""
    if entry_id == stream.last_id:
        return stream.entries_added
    if entry_id == first_id and not _has_gap_from(stream, first_id):
        return stream.entries_added - stream.length + 1
    return UNKNOWN_COUNT
