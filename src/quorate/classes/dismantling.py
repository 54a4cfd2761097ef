"""Frees a large structure in steps, because dropping millions of objects at once takes seconds."""

import gc
import sys
from collections import deque
from collections.abc import Iterator
from typing import Any

from quorate.classes.values.kinds import ATOMS

_STEP_OBJECTS = 2_048
"""About how many objects one step frees."""


def dismantle(pending: list[Any]) -> Iterator[None]:
    """Empties a list, and frees all that only the list has kept alive.

    An object that has another holder, such as a constant of the user's module, is left unchanged.
    So are cycles, which the garbage collector frees.
    """
    value: Any = []
    sole_count = sys.getrefcount(value)  # depends on the release of Python
    freed = 0
    while pending:
        value = pending.pop()
        freed += 1
        if sys.getrefcount(value) == sole_count:
            parts = _take_parts(value)
            freed += len(parts)
            pending += [part for part in parts if type(part) not in ATOMS]
            del parts
        if freed >= _STEP_OBJECTS:
            freed = 0
            yield


def _take_parts(value: object) -> list[Any]:
    """Returns the parts of a value. From a large container it removes some, and returns both."""
    if isinstance(value, dict) and len(value) > _STEP_OBJECTS:
        return [value, *(part for _ in range(_STEP_OBJECTS // 2) for part in value.popitem())]
    if isinstance(value, list | set | deque) and len(value) > _STEP_OBJECTS:
        return [value, *(value.pop() for _ in range(_STEP_OBJECTS))]
    return gc.get_referents(value)
