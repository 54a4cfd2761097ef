"""Defines how the codec splits and rebuilds standard library values, with one *kind* per type.

An *atom* is a primitive value that MessagePack stores directly. Any other value is split into a
*shape* and *parts*. The shape is the type name plus details that many values share, such as field
names. The parts are the nested values.
"""

# ruff: noqa: ARG002 - a kind uses only some parameters of the common methods

from abc import ABC, abstractmethod
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from fractions import Fraction
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from quorate.classes.errors import UnstorableError
from quorate.replica.state_machine import IncompatibleClassError

ATOMS = frozenset({type(None), bool, int, float, str, bytes})
"""The types that MessagePack preserves. Their subclasses are not atoms."""

LONG_ATOM = 32 * 1024
"""A longer str or bytes is cut into parts of this length."""

ValueShape = tuple[Any, ...]
TakenApart = tuple[ValueShape, Iterable[Any]]


class Recipe(NamedTuple):
    """The functions that rebuild values of one shape."""

    start: Callable[[], Any] | None
    """Creates an empty mutable value, so that its parts can refer to it. None if immutable."""
    finish: Callable[[Any, list[Any]], Any]
    """Takes the started value, or None, and the parts; returns the value."""
    parts_per_item: int = 0
    """If not 0, `finish` may be called repeatedly, with a multiple of this many parts."""


class ValueKind(ABC):
    """Splits and rebuilds the values of one exact type."""

    has_identity = False
    """Whether shared references to a value must be preserved."""
    is_root = False
    """Whether paths in error messages start at this value, as they do at the user's object."""
    is_unordered = False
    """Whether the parts have to be sorted to get equal bytes in all processes."""

    def __init__(self, cls: type[Any]) -> None:
        self.cls = cls
        self.name = type_name(cls)
        self.shape: ValueShape = (self.name,)

    @abstractmethod
    def take_apart(self, value: Any, version: int) -> TakenApart:
        """Returns the shape and the parts of a value, or raises `UnstorableError`.

        Fields that a later version of the replicated class adds are left out.
        """

    @abstractmethod
    def recipe(self, details: list[Any]) -> Recipe:
        """Returns the recipe for the shape that has these items after the name."""

    def locate(self, value: Any, part: object) -> str:
        """Returns the path from a value to one of its parts, such as `[3]` or `.name`."""
        return ""


def type_name(cls: type) -> str:
    """Returns a type's stored name. It omits the module, so that a class can be moved."""
    return cls.__qualname__.rpartition("<locals>.")[2]


def way_to_item(key: object) -> str:
    """Returns `[key]` for a message, or `[...]` if the key's repr may differ between nodes."""
    is_shown = type(key) in {str, bytes, int, UUID} or isinstance(key, Enum)
    return f"[{key!r}]" if is_shown else "[...]"


class ScalarKind(ValueKind):
    """An immutable type that is made from some of its attributes."""

    def __init__(
        self,
        cls: type[Any],
        split: Callable[[Any], tuple[Any, ...]],
        join: Callable[..., Any] | None = None,
    ) -> None:
        super().__init__(cls)
        self._split = split
        self._join: Callable[..., Any] = join or cls

    def take_apart(self, value: Any, version: int) -> TakenApart:
        return self.shape, self._split(value)

    def recipe(self, details: list[Any]) -> Recipe:
        return Recipe(None, lambda _, parts: self._join(*parts))


class EnumKind(ValueKind):
    """Members are stored by name, since `auto()` renumbers them. Flags are stored as their bits."""

    def take_apart(self, value: Enum, version: int) -> TakenApart:
        if isinstance(value, Flag):
            return self.shape, (value.value,)
        if self.cls.__members__.get(value.name) is not value:
            raise UnstorableError(f"a {self.name} that `_missing_` has made: declare the member")
        return self.shape, (value.name,)

    def recipe(self, details: list[Any]) -> Recipe:
        return Recipe(None, lambda _, parts: self._member(parts[0]))

    def _member(self, stored: int | str) -> object:
        try:
            return self.cls(stored) if isinstance(stored, int) else self.cls.__members__[stored]
        except KeyError, ValueError:
            raise IncompatibleClassError(f"{self.name} has no member {stored!r}") from None


class CollectionKind(ValueKind):
    """A sequence or a set. `add` adds many items to it, and is None for an immutable type."""

    def __init__(self, cls: type[Any], add: Callable[[Any, Any], None] | None = None) -> None:
        super().__init__(cls)
        self.has_identity = add is not None
        self.is_unordered = cls in {set, frozenset}
        self._add = add

    def take_apart(self, value: Any, version: int) -> TakenApart:
        if self.cls is deque:
            return (self.name, value.maxlen), value
        return self.shape, value

    def recipe(self, details: list[Any]) -> Recipe:
        if self._add is None:
            return Recipe(None, lambda _, parts: self.cls(parts))
        return Recipe(lambda: self.cls((), *details), self._fill, parts_per_item=1)

    def _fill(self, value: Any, parts: list[Any]) -> Any:
        assert self._add is not None
        self._add(value, parts)
        return value

    def locate(self, value: Any, part: object) -> str:
        if self.is_unordered:
            return "{...}"
        return next((f"[{at}]" for at, item in enumerate(value) if item is part), "")


class TextKind(ValueKind):
    """A bytearray, or a str or bytes that is longer than `LONG_ATOM`."""

    def __init__(self, cls: type[str | bytes | bytearray]) -> None:
        super().__init__(cls)
        self.has_identity = cls is bytearray

    def take_apart(self, value: Any, version: int) -> TakenApart:
        parts = (value[at : at + LONG_ATOM] for at in range(0, len(value), LONG_ATOM))
        return self.shape, map(bytes, parts) if self.has_identity else parts

    def recipe(self, details: list[Any]) -> Recipe:
        if self.has_identity:
            return Recipe(
                bytearray, lambda value, parts: value.__iadd__(b"".join(parts)), parts_per_item=1
            )
        return Recipe(None, lambda _, parts: self.cls().join(parts))


class MappingKind(ValueKind):
    """A dict or a similar mapping. Its parts are alternating keys and values."""

    has_identity = True

    def take_apart(self, value: Mapping[Any, Any], version: int) -> TakenApart:
        return self.shape, chain.from_iterable(value.items())

    def recipe(self, details: list[Any]) -> Recipe:
        return Recipe(self.cls, self._fill, parts_per_item=2)

    def _fill(self, value: Any, parts: list[Any]) -> Any:
        # `Counter.update` would count the pairs.
        update = dict.update if self.cls is Counter else self.cls.update
        update(value, zip(parts[::2], parts[1::2], strict=True))
        return value

    def locate(self, value: Mapping[Any, Any], part: object) -> str:
        return next((way_to_item(key) for key, item in value.items() if item is part), ".keys()")


class DefaultdictKind(MappingKind):
    """A defaultdict, whose factory has to be a storable type, since functions have no stable name.

    Args:
        name_of: returns the name of a storable type, or raises `UnstorableError`.
        type_of: the inverse of `name_of`.
    """

    def __init__(self, name_of: Callable[[type], str], type_of: Callable[[str], type]) -> None:
        super().__init__(defaultdict)
        self._name_of, self._type_of = name_of, type_of

    def take_apart(self, value: Any, version: int) -> TakenApart:
        factory = value.default_factory
        if factory is not None and not isinstance(factory, type):
            raise UnstorableError(
                "a defaultdict whose factory is not a class: use one such as list or int, or a "
                "dict with setdefault()"
            )
        # A query between two pieces may add and remove a key, which moves the entries.
        parts = chain.from_iterable(zip(list(value), list(value.values()), strict=True))
        return (self.name, factory and self._name_of(factory)), parts

    def recipe(self, details: list[Any]) -> Recipe:
        factory = details[0] and self._type_of(details[0])
        return Recipe(partial(defaultdict, factory), self._fill, parts_per_item=2)


def _zone_key(zone: ZoneInfo) -> tuple[str]:
    if not zone.key:
        raise UnstorableError("a ZoneInfo without a key: make it from the name of its zone")
    return (zone.key,)


_DATE = ("year", "month", "day")
_TIME = ("hour", "minute", "second", "microsecond", "tzinfo")

STANDARD_KINDS: tuple[ValueKind, ...] = (
    CollectionKind(tuple),
    CollectionKind(frozenset),
    CollectionKind(list, list.extend),
    CollectionKind(deque, deque.extend),
    CollectionKind(set, set.update),
    TextKind(str),
    TextKind(bytes),
    TextKind(bytearray),
    MappingKind(dict),
    MappingKind(OrderedDict),
    MappingKind(Counter),
    ScalarKind(complex, attrgetter("real", "imag")),
    # A decimal context may select a lowercase "e".
    ScalarKind(Decimal, lambda value: (str(value).upper(),)),
    ScalarKind(Fraction, attrgetter("numerator", "denominator")),
    ScalarKind(UUID, lambda value: (value.bytes,), lambda data: UUID(bytes=data)),
    ScalarKind(date, attrgetter(*_DATE)),
    ScalarKind(time, attrgetter("fold", *_TIME), lambda fold, *rest: time(*rest, fold=fold)),
    ScalarKind(
        datetime,
        attrgetter("fold", *_DATE, *_TIME),
        lambda fold, *rest: datetime(*rest, fold=fold),  # noqa: DTZ001 - the zone is in `rest`
    ),
    ScalarKind(timedelta, attrgetter("days", "seconds", "microseconds")),
    ScalarKind(timezone, lambda zone: zone.__getinitargs__()),
    ScalarKind(ZoneInfo, _zone_key),
)
