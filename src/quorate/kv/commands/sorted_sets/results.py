"""Converts sorted set entries into a reply or a stored key, and charges for the work.

An *entry* is a score and a member encoded as one byte string.
"""

from collections.abc import Callable
from typing import Final

from quorate.kv.commands.members import check_replacement
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.packed import SCORE_BYTES
from quorate.kv.data.types.sorted_value import SortedSet, member_of, score_of
from quorate.kv.definitions.context import Context
from quorate.kv.parts import release, string_parts
from quorate.protocol.replies import Reply, Shape, Shaped

BYTES_PER_STEP: Final = 128
"""Member bytes copied and hashed per step. This also limits the size of a stored result."""
MEMBER_STEPS: Final = 3
SCORED_STEPS: Final = 10
"""The cost per member in a reply, without and with its score respectively."""
STORE_STEPS: Final = 9
SEARCH_STEPS: Final = 15
"""The cost of searching for ranks."""


def read_entries(
    context: Context, value: SortedSet, start: int, stop: int, steps: int
) -> list[bytes]:
    """Returns the entries from rank `start` up to `stop`. Charges `steps` each, plus for bytes."""
    context.spend_always((stop - start) * steps)
    entries = value.entries(start, stop)
    context.spend_always(total_length(entries) // BYTES_PER_STEP)
    return entries


def members_of(entries: list[bytes]) -> list[bytes]:
    """Replaces entries with their members in place, to avoid holding both in memory."""
    start = 0
    for part in string_parts(entries):
        stop = start + len(part)
        entries[start:stop] = [member_of(entry) for entry in part]
        start = stop
    return entries


def with_scores(entries: list[bytes]) -> list[bytes | float]:
    """Returns each member followed by its score. Consumes the list."""
    items: list[bytes | float] = []
    for part in string_parts(entries):
        for entry in part:
            items.append(member_of(entry))
            items.append(score_of(entry))
    release(entries)
    return items


def pairs_of(members: list[bytes], score: Callable[[bytes], float | None]) -> Reply:
    """Returns member-score pairs, looking up each score with `score`. Consumes the list."""
    items: list[bytes | float | None] = []
    for part in string_parts(members):
        for member in part:
            items.append(member)
            items.append(score(member))
    release(members)
    return Shaped(Shape.PAIRS, items)


def reply_of(context: Context, entries: list[bytes], *, has_scores: bool) -> Reply:
    """Returns the members, or pairs of member and score."""
    context.check_reply(total_length(entries))
    if has_scores:
        return Shaped(Shape.PAIRS, with_scores(entries))
    return members_of(entries)


def store(context: Context, destination: bytes, entries: list[bytes], event: bytes) -> int:
    """Replaces a key by a sorted set, and returns its length. Consumes the list.

    The caller spends `STORE_STEPS` for each entry.
    """
    result, count = SortedSet(), len(entries)
    length = total_length(entries) - SCORE_BYTES * count
    check_replacement(context, destination, result.size_for(count, length))
    if entries:
        result.load(entries)
        release(entries)
        context.database.set(destination, result)
        context.notify(EventClass.SORTED_SET, event, destination)
    elif context.database.get(destination) is not None:
        context.delete(destination)
    return count
