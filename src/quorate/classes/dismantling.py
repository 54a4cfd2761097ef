"""Frees a large object graph gradually: freeing millions of objects at once takes seconds."""

import gc
import sys
from collections import deque
from collections.abc import Iterator
from typing import Any

from quorate.classes.values.kinds import ATOMS

_OBJECTS_PER_BATCH = 2_048
"""About how many objects one step frees."""


def dismantle(pending: list[Any]) -> Iterator[None]:
    """Empties a list and frees the objects that only the list kept alive, yielding regularly.

    An object that is also referenced elsewhere, such as a constant in the user's module, is left
    unchanged. So are cycles, which the garbage collector frees.
    """
    value: Any = []
    sole_count = sys.getrefcount(value)  # depends on the Python version
    freed = 0
    while pending:
        value = pending.pop()
        freed += 1
        if sys.getrefcount(value) == sole_count:
            parts = _take_parts(value)
            freed += len(parts)
            pending += [part for part in parts if type(part) not in ATOMS]
            del parts
        if freed >= _OBJECTS_PER_BATCH:
            freed = 0
            yield


def _take_parts(value: object) -> list[Any]:
    """Returns a value's referents, or a large container itself plus items removed from it."""
    if isinstance(value, dict) and len(value) > _OBJECTS_PER_BATCH:
        return [value, *(part for _ in range(_OBJECTS_PER_BATCH // 2) for part in value.popitem())]
    if isinstance(value, list | set | deque) and len(value) > _OBJECTS_PER_BATCH:
        return [value, *(value.pop() for _ in range(_OBJECTS_PER_BATCH))]
    return gc.get_referents(value)
