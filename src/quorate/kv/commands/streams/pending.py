"""Commands that acknowledge, list and claim a consumer group's pending entries."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.kv.commands.streams.arguments import (
    ID_STEPS,
    find_group,
    find_stream,
    parse_end,
    parse_id,
    parse_ids,
    parse_integer_or,
    parse_start,
    shown,
)
from quorate.kv.commands.streams.consumers import (
    ASSIGN_STEPS,
    find_or_add,
    price_attempt,
    report_new,
)
from quorate.kv.commands.streams.replies import ReplyMeter
from quorate.kv.data.types.streams.groups import PENDING_ENTRY_BYTES, Group, PendingEntry
from quorate.kv.data.types.streams.rows import ROW_STEPS
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.definitions.access import READ, UsedKeys
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family, Returns
from quorate.kv.definitions.parsing import parse_at_least, syntax_error
from quorate.kv.definitions.syntax import as_keyword, parse_integer
from quorate.kv.errors import PreconditionError, RefusedError
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, OK, Reply
from quorate.protocol.stream_ids import MIN_ID, format_id
from quorate.slices import in_parts, pause_point

STREAM_PENDING = Family("stream")
_command = partial(STREAM_PENDING.command, level=7, is_raw=True)

_ACKNOWLEDGE_STEPS: Final = 7 * ROW_STEPS
_SCAN_STEPS: Final = 4
_OPTION_WORDS: Final = 10
"""The length of all options of `XCLAIM` together."""
_LOOKUP_STEPS: Final = 2 * ROW_STEPS
_DEFAULT_CLAIMED: Final = 100
_MOST_CLAIMED: Final = MAX_INTEGER // 16
_SCANNED_PER_CLAIMED: Final = 10


@_command(
    "XACK key group id [id ...]",
    "write fast",
    "Acknowledges entries, so that they are no longer pending. Returns how many were pending.",
)
def xack(context: Context, key: bytes, name: bytes, *arguments: bytes) -> Reply:
    stream = find_stream(context, key)
    group = None if stream is None else stream.group(name)
    if stream is None or group is None:
        return 0
    ids = parse_ids(context, arguments, _ACKNOWLEDGE_STEPS)
    for entry_id in ids:
        context.spend(_LOOKUP_STEPS)
        if group.is_pending(entry_id):
            context.database.prepare_change(key, stream)
            count = group.acknowledge(ids)
            context.database.update(key, stream)
            return count
    return 0


@_command(
    "QUORATE.PENDING key group id [id ...]",
    "write fast",
    "Rolls its transaction back unless all these entries are pending. Needs the right to `XACK`.",
    level=Since.PENDING_ENTRIES,
)
def require_pending(context: Context, key: bytes, name: bytes, *arguments: bytes) -> Reply:
    stream = find_stream(context, key)
    group = None if stream is None else stream.group(name)
    for entry_id in parse_ids(context, arguments, _ACKNOWLEDGE_STEPS):
        context.spend(_LOOKUP_STEPS)
        if group is None or not group.is_pending(entry_id):
            text = f"the entry {format_id(entry_id).decode()} is not pending"
            raise PreconditionError(text, code="NOTPENDING")
    return OK


STREAM_PENDING.commands[b"QUORATE.PENDING"].rule_name = "xack"


# ---------------------------------------------------------------------- XPENDING


@_command(
    "XPENDING key group [[IDLE min-idle-time] start end count [consumer]]",
    "readonly",
    "Returns the number of pending entries, in total and per consumer. With a range, returns each "
    "entry's id, consumer, idle time and delivery count.",
)
def xpending(context: Context, key: bytes, name: bytes, *arguments: bytes) -> Reply:
    if not arguments:
        return _summary(context, find_group(context, key, name)[1])
    if not 3 <= len(arguments) <= 6:
        raise syntax_error()
    min_idle_ms = 0
    if arguments[0].upper() == b"IDLE":
        min_idle_ms, arguments = parse_integer(arguments[1]), arguments[2:]
        if len(arguments) < 3:
            raise syntax_error()
    count = parse_integer(arguments[2])
    start, end = parse_start(arguments[0]), parse_end(arguments[1])
    _, group = find_group(context, key, name)
    consumer = group.consumer(arguments[3]) if len(arguments) > 3 else None
    if count <= 0 or (consumer is None and len(arguments) > 3):
        return []
    meter = ReplyMeter(context)
    items: list[Reply] = []
    for pending in group.pending_from(start, consumer):
        if pending.entry_id > end or len(items) == count:
            break
        context.spend(_SCAN_STEPS if consumer is None else _LOOKUP_STEPS)
        idle_ms = pending.idle_ms(context.time_ms)
        if idle_ms >= min_idle_ms:
            owner = (consumer or group.consumer_with(pending.owner)).name
            meter.count(len(owner))
            items.append([format_id(pending.entry_id), owner, idle_ms, pending.deliveries])
    return items


def _summary(context: Context, group: Group) -> Reply:
    if not group.pending_count:
        return [0, None, None, NULL_ARRAY]
    meter = ReplyMeter(context)
    counts: list[Reply] = []
    for consumer in group.consumers():
        context.spend(_LOOKUP_STEPS)
        if consumer.pending_count:
            meter.count(len(consumer.name))
            counts.append([consumer.name, b"%d" % consumer.pending_count])
    first_id = next(group.pending_from(MIN_ID)).entry_id
    return [group.pending_count, format_id(first_id), format_id(group.last_pending_id()), counts]


# ---------------------------------------------------------------------- claims


class _Claim:
    """The entries that one command claims. They are selected and charged for before any change.

    Attributes:
        min_idle_ms: entries that have been idle for less than this stay with their consumer.
        delivered_ms: the delivery time to set on claimed entries.
        deliveries: the delivery count to set; if negative, this delivery is added to the count.
        is_forced: whether to claim entries that are not pending too.
        wants_fields: whether the reply contains whole entries. Only then is a claim a delivery.
        last_id: the id to which the group advances, if it is behind.
        items: the claimed entries, for the reply.
        lost: pending ids whose entries have been deleted.
    """

    def __init__(self, context: Context, min_idle: bytes, command: str) -> None:
        self.min_idle_ms = parse_integer_or(
            min_idle, f"Invalid min-idle-time argument for {command}"
        )
        self.delivered_ms = context.time_ms
        self.deliveries = -1
        self.is_forced = False
        self.wants_fields = True
        self.last_id = MIN_ID
        self.items: list[Reply] = []
        self.lost: list[bytes] = []
        self._context = context
        self._meter = ReplyMeter(context)
        self._claimed: dict[bytes, PendingEntry] = {}
        self._growth = 0

    def consider(self, stream: Stream, entry_id: bytes, pending: PendingEntry | None) -> bool:
        """Plans what to do with one id. Returns True if its entry is claimed or lost."""
        context = self._context
        context.spend(_LOOKUP_STEPS)
        pending = self._claimed.get(entry_id, pending)  # an id may be named twice
        if not stream.has_entry(entry_id):
            if pending is not None:
                context.spend(_ACKNOWLEDGE_STEPS)
                self._meter.count()
                self.lost.append(entry_id)
            return pending is not None
        if pending is None:
            if not self.is_forced:
                return False
            pending = PendingEntry(entry_id, b"", 0, 1)
            self._growth += PENDING_ENTRY_BYTES
        elif pending.idle_ms(context.time_ms) < self.min_idle_ms:
            return False
        self._claim(stream, pending)
        return True

    def _claim(self, stream: Stream, pending: PendingEntry) -> None:
        self._context.spend(ASSIGN_STEPS)
        pending.delivered_ms = self.delivered_ms
        if self.deliveries >= 0:
            pending.deliveries = self.deliveries
        elif self.wants_fields:
            pending.deliveries = min(pending.deliveries + 1, MAX_INTEGER)
        self._claimed[pending.entry_id] = pending
        fields = stream.fields_of(pending.entry_id) if self.wants_fields else None
        if fields is None:
            self._meter.count()
            self.items.append(format_id(pending.entry_id))
        else:
            self.items.append(self._meter.entry(pending.entry_id, fields))

    def apply(self, key: bytes, stream: Stream, group: Group, consumer: bytes) -> None:
        """Assigns the entries to a consumer, after checking its name and the memory needed."""
        context, claimed = self._context, [*self._claimed.values()]
        context.check_growth(self._growth + price_attempt(context, group, consumer))
        context.database.prepare_change(key, stream)
        now_ms = context.time_ms
        owner, is_new = find_or_add(group, consumer, now_ms)
        group.set_times(owner, seen_ms=now_ms, active_ms=now_ms if claimed else None)
        for part in in_parts(claimed):
            for pending in part:
                pending.owner = owner
        group.assign(claimed)
        group.acknowledge(self.lost)
        if self.last_id > group.last_id:
            group.move_to(self.last_id, group.entries_read)
        context.database.update(key, stream)
        if is_new:
            report_new(context, key)


def _claimed_stream(arguments: list[bytes]) -> UsedKeys:
    has_only_ids = any(as_keyword(word) == b"JUSTID" for word in arguments[6:][-_OPTION_WORDS:])
    return [] if has_only_ids else [(arguments[1], READ)]


@_command(
    "XCLAIM key group consumer min-idle-time id [id ...] [IDLE milliseconds] "
    "[TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID last-id]",
    "write fast",
    "Transfers pending entries that have been idle long enough to a consumer, and returns them.",
    returns=Returns.ENTRIES,
    reveals=_claimed_stream,
)
def xclaim(context: Context, key: bytes, name: bytes, consumer: bytes, *arguments: bytes) -> Reply:
    stream, group = find_group(context, key, name)
    claim = _Claim(context, arguments[0], "XCLAIM")
    ids: list[bytes] = []
    for argument in arguments[1:]:
        context.spend(ID_STEPS)
        try:
            ids.append(parse_id(argument))
        except RefusedError:
            break
    _parse_claim_options(context, claim, arguments[1 + len(ids) :])
    for entry_id in ids:
        context.spend(_LOOKUP_STEPS)
        claim.consider(stream, entry_id, group.pending_entry(entry_id))
    claim.apply(key, stream, group, consumer)
    return claim.items


def _parse_claim_options(context: Context, claim: _Claim, options: Sequence[bytes]) -> None:
    clock = context.keyspace.clock
    now = date_ms = clock.date_of(context.time_ms)
    rest = iter(options)
    for argument in rest:
        pause_point()
        option = argument.upper()
        if option == b"FORCE":
            claim.is_forced = True
        elif option == b"JUSTID":
            claim.wants_fields = False
        else:
            value = next(rest, None)
            if value is None or option not in (b"IDLE", b"TIME", b"RETRYCOUNT", b"LASTID"):
                raise RefusedError(f"Unrecognized XCLAIM option '{shown(argument)}'")
            if option == b"LASTID":
                claim.last_id = parse_id(value)
                continue
            error = f"Invalid {option.decode()} option argument for XCLAIM"
            number = parse_integer_or(value, error)
            if option == b"RETRYCOUNT":
                claim.deliveries = number
            else:
                date_ms = number if option == b"TIME" else now - number
    if 0 <= date_ms <= now:
        claim.delivered_ms = context.time_ms - (now - date_ms)


@_command(
    "XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]",
    "write fast",
    "Claims idle entries like `XCLAIM`, starting at an id. Returns the start id for the next "
    "call, the claimed entries, and the pending ids whose entries were deleted.",
    returns=Returns.ENTRIES,
    reveals=_claimed_stream,
)
def xautoclaim(
    context: Context, key: bytes, name: bytes, consumer: bytes, *arguments: bytes
) -> Reply:
    claim = _Claim(context, arguments[0], "XAUTOCLAIM")
    start = parse_start(arguments[1])
    count = _parse_autoclaim_options(claim, arguments[2:])
    stream, group = find_group(context, key, name)
    scanned, cursor = _SCANNED_PER_CLAIMED * count, MIN_ID
    for pending in group.pending_from(start):
        if not count or not scanned:
            cursor = pending.entry_id
            break
        scanned -= 1
        if claim.consider(stream, pending.entry_id, pending):
            count -= 1
    claim.apply(key, stream, group, consumer)
    lost = [format_id(entry_id) for part in in_parts(claim.lost) for entry_id in part]
    return [format_id(cursor), claim.items, lost]


def _parse_autoclaim_options(claim: _Claim, options: Sequence[bytes]) -> int:
    """Parses the options into `claim`, and returns the value of `COUNT`."""
    count, error = _DEFAULT_CLAIMED, "COUNT must be > 0"
    rest = iter(options)
    for argument in rest:
        pause_point()
        option = argument.upper()
        if option == b"JUSTID":
            claim.wants_fields = False
            continue
        value = next(rest, None)
        if value is None or option != b"COUNT":
            raise syntax_error()
        count = parse_at_least(value, 1, error)
        if count > _MOST_CLAIMED:
            raise RefusedError(error)
    return count
