"""`DUMP`. The payload depends only on the value and its member order, so all nodes agree on it."""

from collections.abc import Iterator
from itertools import chain
from typing import Final

from quorate.kv.commands.dumps.stream_items import entry_items, items_after_entries
from quorate.kv.commands.members import all_members
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.data.values import String, Value
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.parts import release
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.replies import Reply
from quorate.protocol.stream_ids import ID_BYTES
from quorate.rdb import writer
from quorate.rdb.values import ConsumerItem, EntryItem, StreamItem
from quorate.slices import in_parts

DUMPING = Family("generic")

_PAYLOAD_STEPS: Final = 40
_STRING_STEPS: Final = 5
"""The cost of writing one string or number in a collection."""
_ITEM_STEPS: Final = 40
_PENDING_STEPS: Final = 40
_COPIES: Final = 3
"""Bytes are copied into the payload, and copied and read again for its checksum."""


@DUMPING.command(
    "DUMP key",
    "readonly",
    "Serializes a value, without its TTL, for `RESTORE` in Quorate or Redis. Returns nil if the "
    "key does not exist.",
    level=7,
)
def dump(context: Context, key: bytes) -> Reply:
    value = context.database.get(key)
    if value is None:
        return None
    size = len(value) if isinstance(value, String) else value.content_bytes
    if not isinstance(value, Stream):  # a stream's payload may be shorter than its content
        context.check_reply(size)
    context.spend(_PAYLOAD_STEPS + _COPIES * size // COPIED_PER_STEP)
    payload = _payload(context, value)
    context.check_reply(len(payload))
    return payload


def _payload(context: Context, value: Value) -> bytes:
    if isinstance(value, String):
        return writer.dump_string(value)
    if isinstance(value, Stream):
        return writer.dump_stream(_paid_items(context, value))
    context.spend(value.use_steps() + _STRING_STEPS * len(value))
    if isinstance(value, List):
        return writer.dump_list(len(value), value.from_end(is_left=True))
    if isinstance(value, Set):
        names = all_members(context, value)
        payload = writer.dump_set(len(names), names)
    elif isinstance(value, SortedSet):
        context.spend(_STRING_STEPS * len(value))
        names = all_members(context, value)
        payload = writer.dump_sorted_set(len(names), ((each, value.score(each)) for each in names))
    else:
        assert isinstance(value, Hash)
        context.spend(_STRING_STEPS * len(value) * (3 if value.has_deadlines else 1))
        names = all_members(context, value)
        payload = _hash_payload(context, value, names)
    release(names)
    return payload


def _hash_payload(context: Context, fields: Hash, names: list[bytes]) -> bytes:
    def date_of(name: bytes) -> int | None:
        deadline_ms = fields.deadline(name)
        return None if deadline_ms is None else context.keyspace.clock.date_of(deadline_ms)

    earliest: list[int] = []
    for part in in_parts(names if fields.has_deadlines else []):
        earliest += sorted(ms for ms in map(date_of, part) if ms is not None)[:1]
    triples = ((name, fields.get(name) or b"", date_of(name)) for name in names)
    return writer.dump_hash(len(names), triples, min(earliest, default=None))


def _paid_items(context: Context, stream: Stream) -> Iterator[StreamItem]:
    """Yields a stream's items, charging for each and enforcing the reply size limit."""
    size = 0
    after_entries = items_after_entries(stream, context.keyspace.clock.shift_ms)
    for item in chain(entry_items(stream), after_entries):
        steps = _ITEM_STEPS
        if isinstance(item, EntryItem):
            steps += _STRING_STEPS * len(item.fields)
            size += total_length(item.fields[1::2])
        elif isinstance(item, ConsumerItem):
            steps += _PENDING_STEPS * len(item.pending)
            size += len(item.name) + 2 * ID_BYTES * len(item.pending)
        context.spend(steps)
        context.check_reply(size)
        yield item
