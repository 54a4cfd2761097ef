"""Finds the values of a `SimpleMachine` that MessagePack would not bring back unchanged."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from itertools import chain, islice
from typing import Any, NamedTuple

from msgspec.msgpack import Ext

SAMPLED_ITEMS = 64
"""A sample has this many items of each container: the last ones, which are mostly the newest."""
SAMPLED_VALUES = 4096
"""A sample ends at this many values per level of nesting, and once it has this many in all."""

_KEPT = frozenset({type(None), bool, int, float, str, bytes, Ext, list, dict})
_CONTAINERS = frozenset({list, dict, tuple})
_INTEGERS = range(-(2**63), 2**64)


class StateSurvey(NamedTuple):
    """What a look at a state has found.

    Attributes:
        values: how many values were looked at.
        tolerated: the changes that a snapshot would make, and that most programs do not notice.
    """

    values: int
    tolerated: set[str]


def survey(state: object, *, is_sample: bool) -> StateSurvey:
    """Looks at a state one level of nesting at a time, which leaves most of the work to C.

    A whole state has to be encoded first: that finds cycles and large integers.

    Raises:
        TypeError: names a type that a snapshot would replace by a different one.
    """
    count, tolerated, level = 0, set[str](), [state]
    seen: set[int] = set()
    while level and not (is_sample and count > SAMPLED_VALUES):
        count += len(level)
        types = set(map(type, level))
        tolerated.update(_check(level, types, is_sample=is_sample))
        if tuple in types:
            tolerated.add("a tuple becomes a list")
        if types.isdisjoint(_CONTAINERS):
            break
        containers = [value for value in level if type(value) in _CONTAINERS]
        dicts = [value for value in containers if type(value) is dict]
        sequences = [value for value in containers if type(value) is not dict]
        if is_sample and _has_shared(containers, seen):
            tolerated.add("a list or dict that is in two places becomes two copies")
        keys = _items(dicts, is_sample=is_sample)
        count += len(keys)
        while keys:  # a tuple that is a key stays a tuple
            types = set(map(type, keys))
            tolerated.update(_check(keys, types, is_sample=is_sample))
            tuples = [key for key in keys if type(key) is tuple] if tuple in types else []
            keys = list(chain.from_iterable(tuples))
        level = _items(chain(map(dict.values, dicts), sequences), is_sample=is_sample)
    return StateSurvey(count, tolerated)


def _items(containers: Iterable[Any], *, is_sample: bool) -> list[Any]:
    if not is_sample:
        return list(chain.from_iterable(containers))
    newest = (islice(reversed(container), SAMPLED_ITEMS) for container in containers)
    return list(islice(chain.from_iterable(newest), SAMPLED_VALUES))


def _has_shared(containers: list[Any], seen: set[int]) -> bool:
    mutable = [id(container) for container in containers if type(container) is not tuple]
    expected = len(seen) + len(mutable)
    seen.update(mutable)
    return len(seen) < expected


def _check(values: list[Any], types: set[type], *, is_sample: bool) -> Iterator[str]:
    """Raises `TypeError` for a refused value; yields the tolerated changes of dates."""
    for cls in sorted(types - _KEPT - {tuple, datetime}, key=repr):
        raise _refusal(f"a value of type {cls.__name__}")
    if is_sample and any(type(value) is int and value not in _INTEGERS for value in values):
        raise _refusal("an int of more than 64 bits")
    if datetime in types:
        for date in (value for value in values if type(value) is datetime):
            if date.utcoffset() is None:
                raise _refusal("a datetime without a time zone")
            if date.tzinfo is not UTC:
                yield "a datetime gets the time zone UTC"


def _refusal(found: str) -> TypeError:
    return TypeError(
        f"the state of a SimpleMachine has {found}, which would not survive a snapshot: keep only "
        "None, numbers, str, bytes, lists and dicts in it, or derive from quorate.Replicated"
    )
