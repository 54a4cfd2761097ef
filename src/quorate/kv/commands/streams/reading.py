"""Executes `XREAD` and `XREADGROUP` without blocking. See `waiting` for the `BLOCK` option."""

from functools import partial
from typing import Final

from quorate.kv.commands.streams.arguments import ID_STEPS
from quorate.kv.commands.streams.consumers import (
    ASSIGN_STEPS,
    find_or_add,
    price_attempt,
    report_new,
)
from quorate.kv.commands.streams.progress import entries_read_after
from quorate.kv.commands.streams.read_call import NEW_ENTRIES, StreamRead, keys_of_read
from quorate.kv.commands.streams.replies import ReplyMeter
from quorate.kv.commands.streams.waiting import group_read_demand, read_demand
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.streams.groups import PENDING_ENTRY_BYTES, Group, PendingEntry
from quorate.kv.data.types.streams.rows import CHUNK_ROWS, ROW_STEPS
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, Reply, Shape, Shaped
from quorate.protocol.stream_ids import format_id, next_id
from quorate.slices import pause_point

STREAM_READING = Family("stream")
_command = partial(STREAM_READING.command, level=7, is_raw=True, keys=keys_of_read)

_BY_KEY: Final = Shape.PAIRED_MAP
_KEY_STEPS: Final = ID_STEPS + 3 * ROW_STEPS
_DELIVERY_STEPS: Final = 12 * ROW_STEPS
_APPEND_STEPS: Final = 2
_SHARE_OF_ROOM: Final = 4
"""One call's pending entries use up to about a quarter of the memory available to them."""
_SHARE_OF_WORK: Final = 4
"""Reading new entries stops after a quarter of the remaining work budget.

This leaves room for scripts, which are charged twice and also have to convert the reply. The
command returns fewer entries instead of failing, so that a consumer without `COUNT` can catch up.
"""


def _parse(context: Context, arguments: tuple[bytes, ...], *, is_of_group: bool) -> StreamRead:
    date_ms = context.keyspace.clock.date_of(context.time_ms)
    refuses_block = context.is_scripted and context.level < Since.REDIS_7_4
    return StreamRead(
        [*arguments], is_of_group=is_of_group, date_ms=date_ms, refuses_block=refuses_block
    )


def _sources(context: Context, call: StreamRead) -> list[tuple[Stream | None, bytes]]:
    sources: list[tuple[Stream | None, bytes]] = []
    for position in range(len(call.keys)):
        context.spend(_KEY_STEPS)
        sources.append(call.source(context.database, position, context.level))
    return sources


def _by_key(items: list[Reply]) -> Reply:
    return Shaped(_BY_KEY, items) if items else NULL_ARRAY


@_command(
    "XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
    "readonly blocking movablekeys",
    "Returns the entries after an id for each stream that has any, or nil if there are none. `$` "
    "is a stream's last id; `+` reads its last entry (level 8).",
    waits_for=read_demand,
)
def xread(context: Context, *arguments: bytes) -> Reply:
    call = _parse(context, arguments, is_of_group=False)
    meter = ReplyMeter(context)
    items: list[Reply] = []
    for position, (stream, after) in enumerate(_sources(context, call)):
        context.spend(ROW_STEPS)
        if stream is not None and after < stream.last_id:
            entries = meter.entries(stream.entries(next_id(after)), call.count)
            if entries:
                meter.count(len(call.keys[position]))
                items += (call.keys[position], entries)
    return _by_key(items)


class _GroupRead:
    """An `XREADGROUP` delivery from one key, planned and charged for before any stream changes.

    Attributes:
        items: the items for the reply.
        new_ids: the ids of entries that the group has not received before.
        repeated: the consumer's pending entries that are redelivered, already updated.
        growth: the stream's estimated growth in bytes.
    """

    __slots__ = ("_call", "_context", "_view", "growth", "items", "new_ids", "repeated")

    def __init__(self, context: Context, call: StreamRead) -> None:
        self.items: list[Reply] = []
        self.new_ids: list[bytes] = []
        self.repeated: list[PendingEntry] = []
        self.growth = 0
        self._context = context
        self._call = call
        self._view: tuple[Stream, Group] | None = None

    def _group_in(self, stream: Stream) -> Group:
        """Returns the group. A stream does not change between its `plan` and its `apply`."""
        if self._view is not None and self._view[0] is stream:
            return self._view[1]
        group = stream.group(self._call.group)
        assert group is not None
        self._view = stream, group
        return group

    def plan(self, stream: Stream, after: bytes, meter: ReplyMeter, last_step: int) -> None:
        """Selects the entries to deliver.

        It stops taking new entries once the work exceeds `last_step`, unless the reply is empty.
        """
        group = self._group_in(stream)
        self._context.spend(_DELIVERY_STEPS)
        self.growth = price_attempt(self._context, group, self._call.consumer)
        if after != NEW_ENTRIES:
            self._plan_repeated(stream, group, next_id(after), meter)
        elif group.last_id < stream.last_id:
            self._plan_new(stream, group, meter, last_step)

    def _plan_new(self, stream: Stream, group: Group, meter: ReplyMeter, last_step: int) -> None:
        context, call = self._context, self._call
        if not meter.is_empty and context.steps > last_step:
            return
        last_pending_id = group.last_pending_id()
        for entry_id, fields in stream.entries(next_id(group.last_id)):
            if not meter.is_empty and (context.steps > last_step or not meter.has_room_for(fields)):
                # The entry was read, even though it is not delivered.
                context.spend(len(fields) + total_length(fields) // COPIED_PER_STEP)
                break
            self.items.append(meter.entry(entry_id, fields))
            self.new_ids.append(entry_id)
            if call.needs_ack:
                context.spend(_APPEND_STEPS if self.new_ids[0] > last_pending_id else ASSIGN_STEPS)
                self.growth += PENDING_ENTRY_BYTES
                if context.level >= Since.RESERVE and not context.keyspace.has_room_for(
                    self.growth * len(call.keys) * _SHARE_OF_ROOM
                ):
                    break
            if len(self.items) == call.count:
                break

    def _plan_repeated(self, stream: Stream, group: Group, start: bytes, meter: ReplyMeter) -> None:
        consumer = group.consumer(self._call.consumer)
        if consumer is None:
            return
        for pending in group.pending_from(start, consumer):
            self._context.spend(ASSIGN_STEPS)
            fields = stream.fields_of(pending.entry_id)
            if fields is None:
                meter.count()
                self.items.append([format_id(pending.entry_id), NULL_ARRAY])
            else:
                self.items.append(meter.entry(pending.entry_id, fields))
                pending.delivered_ms = self._context.time_ms
                pending.deliveries = min(pending.deliveries + 1, MAX_INTEGER)
                self.repeated.append(pending)
            if len(self.items) == self._call.count:
                break

    def apply(self, stream: Stream) -> bool:
        """Changes the group. Returns whether the consumer is new."""
        group, ids, now_ms = self._group_in(stream), self.new_ids, self._context.time_ms
        owner, is_new = find_or_add(group, self._call.consumer, now_ms)
        if ids and self._call.needs_ack:
            group.deliver(ids, entries_read_after(stream, group, ids), owner, now_ms)
            return is_new
        group.set_times(owner, seen_ms=now_ms, active_ms=None)
        if self.repeated:
            group.assign(self.repeated)
        elif ids:
            group.move_to(ids[-1], entries_read_after(stream, group, ids))
        return is_new


def _plan(
    context: Context, call: StreamRead, items: list[Reply]
) -> list[tuple[bytes, Stream, _GroupRead]]:
    """Plans the delivery for each key, and adds the keys and their entries to the reply."""
    sources = _sources(context, call)
    meter = ReplyMeter(context)
    last_step = context.steps + context.batch_steps // _SHARE_OF_WORK
    planned: list[tuple[bytes, Stream, _GroupRead]] = []
    earlier: dict[bytes, tuple[Stream, _GroupRead]] = {}
    for position, (stream, after) in enumerate(sources):
        assert stream is not None
        key, delivery, seen = call.keys[position], _GroupRead(context, call), stream
        if key in earlier:  # a repeated key must see the effects of its previous delivery
            seen, last = earlier[key]
            context.spend(
                _DELIVERY_STEPS + len(seen) // CHUNK_ROWS + ASSIGN_STEPS * len(last.items)
            )
            seen = seen.copy()
            last.apply(seen)
        delivery.plan(seen, after, meter, last_step)
        earlier[key] = seen, delivery
        planned.append((key, stream, delivery))
        if delivery.items or after != NEW_ENTRIES:
            meter.count(len(key))
            items += (key, delivery.items)
    return planned


@_command(
    "XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] "
    "STREAMS key [key ...] id [id ...]",
    "write blocking movablekeys",
    "With the id `>`, delivers entries that the group has not received yet; they stay pending "
    "until `XACK`. With any other id, redelivers the consumer's own pending entries.",
    returns=Returns.ENTRIES,
    waits_for=group_read_demand,
)
def xreadgroup(context: Context, *arguments: bytes) -> Reply:
    items: list[Reply] = []
    planned = _plan(context, _parse(context, arguments, is_of_group=True), items)
    context.check_growth(sum(delivery.growth for _, _, delivery in planned))
    for position, (key, stream, delivery) in enumerate(planned):
        if position:
            pause_point()
        context.database.prepare_change(key, stream)
        is_new = delivery.apply(stream)
        context.database.update(key, stream)
        if is_new:
            report_new(context, key)
    return _by_key(items)
