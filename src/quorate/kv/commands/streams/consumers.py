"""What all commands do to the consumer that they name: it is made if need be, and was seen."""

from typing import Final

from quorate.kv.commands.streams.arguments import check_name
from quorate.kv.data.notifier import EventClass
from quorate.kv.data.types.streams.groups import Group
from quorate.kv.data.types.streams.rows import ROW_STEPS, SortedRows
from quorate.kv.table.context import Context

ASSIGN_STEPS: Final = 14 * ROW_STEPS
"""The price of finding a pending entry and giving it to another consumer."""
_CONSUMER_STEPS: Final = 6 * ROW_STEPS
_CONSUMER_BYTES: Final = 2 * SortedRows.member_bytes + 64


def price_attempt(context: Context, group: Group, name: bytes) -> int:
    """Pays for `note_attempt`. Returns about how many bytes that adds to the stream."""
    check_name(name)
    context.spend(_CONSUMER_STEPS)
    return 0 if group.has_consumer(name) else _CONSUMER_BYTES + 2 * len(name)


def note_attempt(group: Group, name: bytes, now_ms: int, *, is_active: bool) -> tuple[bytes, bool]:
    """Notes that a consumer has tried to get entries, and with `is_active` that it got some.

    Returns:
        The consumer's number, and whether it is new.
    """
    consumer = group.consumer(name)
    is_new = consumer is None
    if consumer is None:
        consumer = group.add_consumer(name, now_ms)
    active_ms = now_ms if is_active else consumer.active_ms
    if consumer.seen_ms != now_ms or consumer.active_ms != active_ms:
        group.set_times(consumer.number, seen_ms=now_ms, active_ms=active_ms)
    return consumer.number, is_new


def report_new(context: Context, key: bytes) -> None:
    """Reports a new consumer as a key-space event."""
    context.notify(EventClass.STREAM, b"xgroup-createconsumer", key)
