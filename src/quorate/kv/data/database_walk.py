"""Reads a database for a snapshot or a digest, while commands keep changing it."""

from collections.abc import Iterator
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.kv.data.hashed_dict import Walk
from quorate.kv.data.packing import Encoded, Ledger, Stored, with_deadline
from quorate.kv.data.types.collection import Collection, Parts
from quorate.kv.data.types.packed import Packed
from quorate.kv.data.values import String, Value, WalkRemains

_GROUPS_FREED_AT_ONCE: Final = 16

_Item = tuple[bytes, "String | Packed | Encoded | Parts", int]
"""A key, its value and its deadline (0 for none). A collection is given as an iterator of parts."""


@mypyc_attr(native_class=False)  # for weak references
class DatabaseWalk:
    """Iterates in order over batches of a database's keys, as they were when the walk started."""

    def __init__(self, keys: Walk[Stored], ledger: Ledger) -> None:
        self._ledger = ledger
        self._keys = keys
        self._kept: dict[int, tuple[Collection, Parts]] = {}  # by id() of the collection
        # Only ids, so that the values can be freed. The walk keeps its own values alive until it
        # reaches them, so none of those can get one of these ids.
        self._excluded: set[int] = set()

    def __del__(self) -> None:
        """Frees the values of an abandoned walk gradually, because there may be millions."""
        remains = WalkRemains([*self._keys.saved(), *self._kept.values()])
        if len(remains) > _GROUPS_FREED_AT_ONCE:
            self._ledger.free_later(remains, 0)

    def keep(self, key: bytes, value: Value) -> None:
        """Keeps a value that is about to change, if the walk has not reached its key yet."""
        if not isinstance(value, Collection) or value.is_small or self._keys.has_passed(key):
            return
        if id(value) not in self._kept and id(value) not in self._excluded:
            self._kept[id(value)] = value, value.walk()

    def exclude(self, value: Value) -> None:
        """Excludes a new or renamed value from the walk under its new key.

        If the value had an old key, the walk has already saved it under that key or passed that
        key. Strings and packed values need no exclusion, because `keep` never saves them.
        """
        if isinstance(value, Collection) and not value.is_small:
            self._excluded.add(id(value))

    def __iter__(self) -> Iterator[list[_Item]]:
        return self

    def __next__(self) -> list[_Item]:
        items: list[_Item] = []
        for key, stored in next(self._keys).items():
            value, deadline_ms = with_deadline(stored)
            if not isinstance(value, Collection):
                items.append((key, value, deadline_ms))
            else:
                kept = self._kept.pop(id(value), None)
                items.append((key, value.walk() if kept is None else kept[1], deadline_ms))
        return items
