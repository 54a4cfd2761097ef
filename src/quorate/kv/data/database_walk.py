"""A snapshot's walk over the keys of one database, while commands change them."""

from collections.abc import Iterator

from mypy_extensions import mypyc_attr

from quorate.kv.data.hashed_dict import Walk
from quorate.kv.data.packing import Packed, Stored, with_deadline
from quorate.kv.data.types.collection import Collection, Parts
from quorate.kv.data.values import String, Value

Item = tuple[bytes, "String | Packed | Parts", int]
"""A key, its value, and when it expires; 0 if it does not. A collection is walked over."""


@mypyc_attr(native_class=False)  # for weak references
class DatabaseWalk:
    """The keys of a database as they were when the walk began, in order; an iterator over lists."""

    def __init__(self, keys: Walk[Stored]) -> None:
        self._keys = keys
        self._kept: dict[int, tuple[Collection, Parts]] = {}  # by its id
        # Only ids, so that the values can be freed. The walk keeps its own values alive until it
        # reaches them, so none of those can get one of these ids.
        self._excluded: set[int] = set()

    def keep(self, key: bytes, value: Value) -> None:
        """Keeps a value that is about to change, if the walk has not reached its key yet."""
        if not isinstance(value, Collection) or value.is_small or self._keys.has_passed(key):
            return
        if id(value) not in self._kept and id(value) not in self._excluded:
            self._kept[id(value)] = value, value.walk()

    def exclude(self, value: Value) -> None:
        """Notes that a value is new or gets another key, under which it is no part of the walk.

        If it had an old key, the walk has kept it under that key or has passed the key. Strings and
        packed values need no note, because they are never kept.
        """
        if isinstance(value, Collection) and not value.is_small:
            self._excluded.add(id(value))

    def __iter__(self) -> Iterator[list[Item]]:
        return self

    def __next__(self) -> list[Item]:
        items: list[Item] = []
        for key, stored in next(self._keys).items():
            value, deadline_ms = with_deadline(stored)
            if not isinstance(value, Collection):
                items.append((key, value, deadline_ms))
            else:
                kept = self._kept.pop(id(value), None)
                items.append((key, value.walk() if kept is None else kept[1], deadline_ms))
        return items
