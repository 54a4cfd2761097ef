"""Finds the values of a `SimpleMachine` that MessagePack would not bring back unchanged.

It looks at many values at a time, which leaves most of the work to C.
"""

import logging
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from itertools import chain, islice
from typing import Any

from msgspec.msgpack import Ext

SAMPLED_ITEMS = 64
"""A sample has this many items of each container: the last ones, which are mostly the newest."""
BATCH_VALUES = 8192
"""About the size of a sample, and of one step of a whole check."""
SAMPLING_BUDGET = 500_000
"""Samples end when they have had this many values in all, so that later commands cost nothing."""

_SAMPLE_COST = 64  # apart from its values
_KEPT = frozenset({type(None), bool, int, float, str, bytes, Ext, list, dict})
_CONTAINERS = frozenset({list, dict, tuple})
_INTEGERS = range(-(2**63), 2**64)

_log = logging.getLogger("quorate")


class PlainValueCheck:
    """Checks the state of one machine.

    It raises `TypeError` for a value that would come back as a different type. It logs, once each,
    the changes that most programs do not notice.
    """

    def __init__(self, machine_name: str) -> None:
        self._machine_name = machine_name
        self._budget = SAMPLING_BUDGET
        self._logged: set[str] = set()

    def check_sample(self, state: object) -> None:
        if self._budget <= 0:
            return
        count, level, seen = 0, [state], set[int]()
        while level and count < BATCH_VALUES:
            count += len(level)
            if any(type(value) is int and value not in _INTEGERS for value in level):
                raise self._refusal("an int of more than 64 bits")
            mutable = [id(value) for value in level if type(value) in {list, dict}]
            expected = len(seen) + len(mutable)
            seen.update(mutable)
            if len(seen) < expected:
                self._tolerate("a list or dict that is in two places becomes two copies")
            level = self._check_batch(level, is_sample=True)
        self._budget -= _SAMPLE_COST + count

    def check_all(self, state: object, *, max_values: int) -> Iterator[None]:
        """Checks a state in steps. It may change between them, and even get a cycle."""
        pending, count = [state], 0
        while pending and count < max_values:
            batch = pending[-BATCH_VALUES:]
            del pending[-BATCH_VALUES:]
            pending += self._check_batch(batch, is_sample=False)
            if (count + len(batch)) // BATCH_VALUES > count // BATCH_VALUES:
                yield
            count += len(batch)

    def _check_batch(self, values: list[Any], *, is_sample: bool) -> list[Any]:
        """Checks values and the keys of those that are dicts; returns their items."""
        types = self._check_types(values)
        if types.isdisjoint(_CONTAINERS):
            return []
        if tuple in types:
            self._tolerate("a tuple becomes a list")
        dicts = [value for value in values if type(value) is dict]
        sequences = [value for value in values if type(value) in {list, tuple}]
        keys = _items(dicts, is_sample=is_sample)
        while tuple in self._check_types(keys):  # a tuple that is a key stays a tuple
            keys = [part for key in keys if type(key) is tuple for part in key]
        return _items(chain(map(dict.values, dicts), sequences), is_sample=is_sample)

    def _check_types(self, values: list[Any]) -> set[type]:
        types = set(map(type, values))
        if refused := types - _KEPT - {tuple, datetime}:
            raise self._refusal(f"a value of type {min(cls.__name__ for cls in refused)}")
        if datetime in types:
            for date in (value for value in values if type(value) is datetime):
                if date.utcoffset() is None:
                    raise self._refusal("a datetime without a time zone")
                if date.tzinfo is not UTC:
                    self._tolerate("a datetime gets the time zone UTC")
        return types

    def _tolerate(self, change: str) -> None:
        if change not in self._logged:
            self._logged.add(change)
            _log.warning("in a snapshot of %s.state, %s", self._machine_name, change)

    def _refusal(self, found: str) -> TypeError:
        return TypeError(
            f"{self._machine_name}.state has {found}, which would not survive a snapshot: keep "
            "only None, numbers, str, bytes, lists and dicts in it, or use quorate.Replicated"
        )


def _items(containers: Iterable[Any], *, is_sample: bool) -> list[Any]:
    if not is_sample:
        return list(chain.from_iterable(containers))
    newest = (islice(reversed(container), SAMPLED_ITEMS) for container in containers)
    return list(islice(chain.from_iterable(newest), BATCH_VALUES))
