"""Helpers for commands that name a consumer, which is created if needed and marked as seen."""

from typing import Final

from quorate.kv.commands.streams.arguments import check_name
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.streams.groups import Group
from quorate.kv.data.types.streams.rows import ROW_STEPS, SortedRows
from quorate.kv.definitions.context import Context

ASSIGN_STEPS: Final = 14 * ROW_STEPS
"""The cost of finding a pending entry and assigning it to another consumer."""
_CONSUMER_STEPS: Final = 6 * ROW_STEPS
_CONSUMER_BYTES: Final = 2 * SortedRows.member_bytes + 64


def price_attempt(context: Context, group: Group, name: bytes) -> int:
    """Charges for finding or adding a consumer and updating its timestamps.

    Returns the estimated memory growth in bytes.
    """
    check_name(name)
    context.spend(_CONSUMER_STEPS)
    return 0 if group.consumer_number(name) else _CONSUMER_BYTES + 2 * len(name)


def find_or_add(group: Group, name: bytes, now_ms: int) -> tuple[bytes, bool]:
    """Returns the number of a consumer, and whether it is new."""
    known = group.consumer_number(name)
    return known or group.add_consumer(name, now_ms).number, not known


def report_new(context: Context, key: bytes) -> None:
    """Emits the keyspace event for a new consumer."""
    context.notify(EventClass.STREAM, b"xgroup-createconsumer", key)
