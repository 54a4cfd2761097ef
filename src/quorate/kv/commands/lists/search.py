"""`LPOS`, `LINSERT` and `LREM`, which search a list for an element.

They charge for each block of elements just before examining it. A search that stops near the end it
started from therefore stays within the work limit, however long the list is.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Final

from quorate.kv.commands.lists.basic import (
    REPLACE_STEPS,
    check_copies,
    check_elements,
    pay_for_range,
)
from quorate.kv.commands.members import REPLY_STEPS, checked_length
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.collection import total_length
from quorate.kv.data.types.list_value import List
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import (
    parse_at_least,
    parse_either,
    parse_signed_count,
    syntax_error,
)
from quorate.kv.errors import RefusedError
from quorate.kv.parts import string_parts
from quorate.protocol.replies import Reply
from quorate.slices import PART_ITEMS, pause_point

LIST_SEARCH = Family("list")
_command = partial(LIST_SEARCH.command, level=5, is_raw=True)

_FIRST_BLOCK: Final = 16
_LONGEST_BLOCK: Final = 1024
_WINDOW: Final = 8192
_COMPARED_PER_STEP: Final = 4
_COMPARED_BYTES_PER_STEP: Final = 512
_SHORT_BYTES: Final = 64
"""For elements shorter than this, the per-byte cost of comparing is not worth counting."""
_MATCH_STEPS: Final = 1
_REWRITE_STEPS: Final = 1
"""The cost per element in the span from the first removed element to the last."""


def _find(
    context: Context, elements: List, wanted: bytes, *, is_left: bool, count: int, within: int = 0
) -> Iterator[list[int]]:
    """Yields the positions of up to `count` matches among the `within` elements at one end.

    For both arguments, 0 means no limit. The positions come in groups, which are never empty.
    """
    length = len(elements)
    count, within = count or length, min(within or length, length)
    rest = elements.from_end(is_left=is_left)
    seen = 0
    while seen < within and count:
        size = min(_FIRST_BLOCK + seen, _LONGEST_BLOCK, within - seen)
        context.spend_always(size // _COMPARED_PER_STEP)
        block = [*islice(rest, size)]
        parts: Iterable[Sequence[bytes]] = (block,)
        if len(wanted) >= _SHORT_BYTES:
            context.spend_always(
                min(size * len(wanted), total_length(block)) // _COMPARED_BYTES_PER_STEP
            )
            parts = string_parts(block)
        positions: list[int] = []
        for part in parts:
            offset = -1
            for _ in range(min(part.count(wanted), count - len(positions))):
                offset = part.index(wanted, offset + 1)
                positions.append(seen + offset if is_left else length - 1 - seen - offset)
            seen += len(part)
        context.spend_always(_MATCH_STEPS * len(positions))
        if positions:
            count -= len(positions)
            yield positions


@_command(
    "LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
    "readonly",
    "Returns an element's index or nil, or several indices with `COUNT`. A negative rank searches "
    "backward.",
)
def lpos(context: Context, key: bytes, element: bytes, *options: bytes) -> Reply:
    rank, count, within = _parse_search(options)
    elements, skipped = context.collection(key, List), abs(rank) - 1
    matches = 0 if count == 0 else skipped + (count or 1)
    positions: list[int] = []
    for found in _find(context, elements, element, is_left=rank > 0, count=matches, within=within):
        positions += found
        if len(positions) > PART_ITEMS:
            check_copies(context, len(positions), 0)
    del positions[: min(skipped, len(positions))]
    if count is None:
        return positions[0] if positions else None
    context.spend_always(REPLY_STEPS * len(positions))
    return positions


def _parse_search(options: tuple[bytes, ...]) -> tuple[int, int | None, int]:
    """Returns `RANK`, `COUNT` and `MAXLEN`."""
    rank, within = 1, 0
    count: int | None = None
    for position in range(1, len(options), 2):
        if position > PART_ITEMS:
            pause_point()
        name, value = options[position - 1].upper(), options[position]
        if name == b"RANK":
            rank = parse_signed_count(value)
            if not rank:
                raise RefusedError(
                    "RANK can't be zero: use 1 to start from the first match, 2 from the second "
                    "... or use negative to start from the end of the list"
                )
        elif name == b"COUNT":
            count = parse_at_least(value, 0, "COUNT can't be negative")
        elif name == b"MAXLEN":
            within = parse_at_least(value, 0, "MAXLEN can't be negative")
        else:
            raise syntax_error()
    if len(options) % 2:
        raise syntax_error()
    return rank, count, within


@_command(
    "LINSERT key <BEFORE | AFTER> pivot element",
    "write denyoom",
    "Inserts an element next to the first `pivot`. Returns the new length, or -1 if `pivot` is "
    "not found.",
)
def linsert(context: Context, key: bytes, side: bytes, pivot: bytes, element: bytes) -> Reply:
    is_before = parse_either(side, b"BEFORE", b"AFTER")
    elements = context.collection(key, List)
    if not len(elements):
        return 0
    checked_length(context, [element])
    found = [group[0] for group in _find(context, elements, pivot, is_left=True, count=1)]
    if not found:
        return -1
    check_elements(context, elements, [element])
    context.spend(REPLACE_STEPS)
    context.database.prepare_change(key, elements)
    elements.replace(found[0], found[0] + 1, [element, pivot] if is_before else [pivot, element])
    context.database.update(key, elements)
    context.notify(EventClass.LIST, b"linsert", key)
    return len(elements)


@_command(
    "LREM key count element",
    "write",
    "Removes up to `count` occurrences of an element. A negative count starts from the right, and "
    "0 removes all. Returns the number removed.",
)
def lrem(context: Context, key: bytes, count: bytes, element: bytes) -> Reply:
    signed = parse_signed_count(count)
    elements = context.collection(key, List)
    removed, start, stop = 0, len(elements), 0
    for found in _find(context, elements, element, is_left=signed >= 0, count=abs(signed)):
        low, high = (found[0], found[-1]) if signed >= 0 else (found[-1], found[0])
        removed, start, stop = removed + len(found), min(start, low), max(stop, high + 1)
    if not removed:
        return 0
    if removed == len(elements):
        context.notify(EventClass.LIST, b"lrem", key)
        context.delete(key)
        return removed
    context.spend(REPLACE_STEPS)
    pay_for_range(context, elements, start, stop, _REWRITE_STEPS)
    context.database.prepare_change(key, elements)
    while start < stop:  # in windows, so that few elements are out of their chunks at a time
        first = max(start, stop - _WINDOW)
        kept: list[bytes] = []
        for part in string_parts(elements.between(first, stop)):
            kept += [each for each in part if each != element]
        elements.replace(first, stop, kept)
        stop = first
    context.database.update(key, elements)
    context.notify(EventClass.LIST, b"lrem", key)
    return removed
