"""Immutable deep copies of a class's state, used to report where two states differ.

The copies do not use the snapshot encoding, so they reveal anything that a snapshot loses. They
preserve types, the order of dicts, and which objects are shared. They ignore the order of sets.
"""

# ruff: noqa: ANN401 - it handles values of any type

import dataclasses
import enum
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import zip_longest
from typing import Any, NamedTuple

_MAX_SHOWN = 100
"""How many characters of a value are shown in a message."""

_PLAIN = frozenset((int, str, bytes, type(None)))
_SETS = ("set", "frozenset")


class FrozenCopy(NamedTuple):
    """An immutable copy of any value other than a plain int, str, bytes or None."""

    kind: str
    """The value's type name, or its full text if the value has no parts."""
    keys: tuple[object, ...] | None = None
    """The keys of a dict, or the names of fields; None for a sequence or set."""
    parts: tuple[object, ...] | None = None
    """Copies of the items, values or fields; None if the value has no parts."""
    has_fields: bool = False
    """Whether the keys are names of fields."""


class Difference(NamedTuple):
    """The first place at which two copies differ, and the two values there, as texts."""

    path: str
    one: str
    other: str


def freeze(attributes: dict[str, object]) -> FrozenCopy:
    """Returns a frozen copy of a state with these attributes."""
    return _Freezer().fields("", sorted(attributes.items()))


class _Freezer:
    def __init__(self) -> None:
        self._seen: dict[int, int] = {}

    def fields(self, kind: str, fields: list[tuple[str, object]]) -> FrozenCopy:
        names = tuple([name for name, _ in fields])
        return FrozenCopy(kind, names, self._all([value for _, value in fields]), has_fields=True)

    def _all(self, values: Iterable[object]) -> tuple[object, ...]:
        return tuple([each if type(each) in _PLAIN else self._one(each) for each in values])

    def _one(self, value: Any) -> FrozenCopy:
        kind = type(value).__name__
        if isinstance(value, enum.Enum):
            return FrozenCopy(f"{kind}.{value.name}")
        if _is_mutable(value):
            if id(value) in self._seen:
                return FrozenCopy(f"the {kind} that is also elsewhere (#{self._seen[id(value)]})")
            self._seen[id(value)] = len(self._seen)
        if isinstance(value, dict):
            return FrozenCopy(kind, self._all(value), self._all(value.values()))
        if isinstance(value, list | tuple | deque):
            return FrozenCopy(kind, None, self._all(value))
        if isinstance(value, set | frozenset):
            return FrozenCopy(kind, None, tuple(sorted(self._all(value), key=repr)))
        if (fields := _fields_of(value)) is not None:
            return self.fields(kind, fields)
        return FrozenCopy(kind if " at 0x" in (text := repr(value)) else text)


def _is_mutable(value: Any) -> bool:
    return type(value).__hash__ is None and not (
        dataclasses.is_dataclass(value) and value.__dataclass_params__.frozen  # type: ignore[union-attr]
    )


def _fields_of(value: Any) -> list[tuple[str, object]] | None:
    if hasattr(value, "__dict__"):
        return sorted(vars(value).items())
    if dataclasses.is_dataclass(value):
        return [(field.name, getattr(value, field.name)) for field in dataclasses.fields(value)]
    return None


def find_difference(
    one: object, other: object, path: str = "self", *, both_have: bool = False
) -> Difference | None:
    """Returns where two copies differ; None if they are equal.

    With `both_have`, fields that exist in only one copy are ignored. This is used to compare two
    versions of a class.
    """
    if one == other:
        return None
    if isinstance(one, FrozenCopy) and isinstance(other, FrozenCopy) and one.kind == other.kind:
        for step, mine, theirs in _pairs(one, other):
            if both_have and one.has_fields and _MISSING in (mine, theirs):
                continue
            if difference := find_difference(mine, theirs, path + step, both_have=both_have):
                return difference
        if both_have and one.kind not in _SETS and (one.has_fields or one.keys == other.keys):
            return None
    return Difference(path, shorten(_text_of(one)), shorten(_text_of(other)))


_MISSING = FrozenCopy("missing")


def _pairs(one: FrozenCopy, other: FrozenCopy) -> Iterator[tuple[str, object, object]]:
    """Yields the corresponding parts of two copies, with their path segment, such as `[0]`."""
    if one.parts is None or other.parts is None or one.kind in _SETS:
        return
    if one.keys is None or other.keys is None:
        for position, pair in enumerate(zip_longest(one.parts, other.parts, fillvalue=_MISSING)):
            yield f"[{position}]", *pair
        return
    mine, theirs = (
        dict(zip(one.keys, one.parts, strict=True)),
        dict(zip(other.keys, other.parts, strict=True)),
    )
    for key in mine | theirs:
        step = f".{key}" if one.has_fields else f"[{shorten(_text_of(key))}]"
        yield step, mine.get(key, _MISSING), theirs.get(key, _MISSING)


def _text_of(frozen: object) -> str:
    if not isinstance(frozen, FrozenCopy):
        return repr(frozen)
    if frozen.parts is None:
        return frozen.kind
    parts = [_text_of(part) for part in frozen.parts[:_MAX_SHOWN]]
    if frozen.keys is None:
        items = ", ".join(parts)
        return f"[{items}]" if frozen.kind == "list" else f"{frozen.kind}([{items}])"
    pairs = zip(frozen.keys, parts, strict=False)
    if frozen.has_fields:
        return f"{frozen.kind}({', '.join(f'{name}={part}' for name, part in pairs)})"
    items = ", ".join(f"{_text_of(key)}: {part}" for key, part in pairs)
    return f"{{{items}}}" if frozen.kind == "dict" else f"{frozen.kind}({{{items}}})"


def shorten(text: str, length: int = _MAX_SHOWN) -> str:
    return text if len(text) <= length else text[: length - 1] + "…"
