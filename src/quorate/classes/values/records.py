"""Classes with named fields: dataclasses, Structs, NamedTuples, and the replicated class itself.

Fields are stored by name, so a later release may reorder them and add some with defaults.
"""

import dataclasses
import inspect
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property, partial
from operator import attrgetter
from typing import Any

import msgspec

from quorate.classes.errors import IncompatibleClassError
from quorate.classes.values.annotations import Annotation
from quorate.classes.values.kinds import Recipe, ValueKind, ValueShape

Default = Callable[[], Any] | None
"""Makes the default of a field; None if it has none."""

_UNDECLARED = "+"
"""Begins the stored name of an attribute that is not a field, as `__post_init__` may set."""
_UNSET = object()


@dataclasses.dataclass(frozen=True)
class DeclaredField:
    """An attribute, field or parameter.

    Attributes:
        since: the version of the replicated class that adds it.
    """

    name: str
    annotation: Annotation
    default: Default
    since: int

    def is_left_out(self, value: object) -> bool:
        """Whether the value is the default of a field that earlier releases do not know."""
        if self.since == 1 or self.default is None:
            return False
        default = self.default()
        # Equality alone takes 0 for False, and Decimal("1.0") for Decimal("1").
        return type(value) is type(default) and value == default and repr(value) == repr(default)


class RecordKind(ValueKind):
    """A class whose instances are made empty and then get their attributes.

    No constructor runs: `__post_init__` has already had its effect on the stored values.

    Attributes:
        fields: empty until `declare`, because a field may have the type of its own class.
    """

    def __init__(self, cls: type[Any], *, has_identity: bool = True) -> None:
        super().__init__(cls)
        self.has_identity = has_identity
        self.fields: Mapping[str, DeclaredField] = {}
        self._has_dict = cls.__dictoffset__ != 0
        self._get_all: Callable[[Any], tuple[Any, ...]] | None = None
        for name, member in inspect.getmembers_static(cls):
            if isinstance(member, cached_property):
                raise TypeError(
                    f"{self.name}.{name} is a cached_property, which lets a query change the "
                    "state: make it a property"
                )

    def declare(self, fields: Mapping[str, DeclaredField]) -> None:
        self.fields = fields
        self.shape = (self.name, *fields)
        if len(fields) > 1 and all(field.since == 1 for field in fields.values()):
            self._get_all = attrgetter(*fields)

    def take_apart(self, value: Any) -> tuple[ValueShape, Iterable[Any]]:
        if self._get_all and (not self._has_dict or vars(value).keys() == self.fields.keys()):
            try:
                return self.shape, self._get_all(value)
            except AttributeError:
                pass  # a slot is not set
        stored = self._stored_attributes(value)
        return (self.name, *stored), tuple(stored.values())

    def _stored_attributes(self, value: object) -> dict[str, Any]:
        stored = {}
        for name, field in self.fields.items():
            part = getattr(value, name, _UNSET)
            if part is not _UNSET and not field.is_left_out(part):
                stored[name] = part
        if self._has_dict:
            # `Box[int]()` notes its alias in the instance.
            for name in sorted(vars(value).keys() - self.fields.keys() - {"__orig_class__"}):
                stored[_UNDECLARED + name] = vars(value)[name]
        return stored

    def recipe(self, details: list[Any]) -> Recipe:
        for name in details:
            if name not in self.fields and not name.startswith(_UNDECLARED):
                raise IncompatibleClassError(f"{self.name} has no field {name!r}")
        names = [name.removeprefix(_UNDECLARED) for name in details]
        defaults = []
        for name, field in self.fields.items():
            if name not in names and field.default is not None:
                names.append(name)
                defaults.append(field.default)
            elif name not in names and not self._may_be_unset(name):
                raise IncompatibleClassError(f"{self.name}.{name} is new, so it needs a default")

        def finish(value: Any, parts: list[Any]) -> Any:
            for default in defaults:
                parts.append(default())  # noqa: PERF401 - there are mostly none
            return self._fill(value, zip(names, parts, strict=True))

        return Recipe(self._start if self.has_identity else None, finish)

    def _may_be_unset(self, name: str) -> bool:
        field = getattr(self.cls, "__dataclass_fields__", {}).get(name)
        return field is not None and not field.init

    def _start(self) -> Any:
        return object.__new__(self.cls)

    def _fill(self, started: Any, attributes: Iterable[tuple[str, Any]]) -> Any:
        value = self._start() if started is None else started
        for name, part in attributes:
            object.__setattr__(value, name, part)
        return value

    def locate(self, value: Any, part: object) -> str:
        stored = self._stored_attributes(value).items()
        return next((f".{name.lstrip(_UNDECLARED)}" for name, item in stored if item is part), "")


class _StructKind(RecordKind):
    def __init__(self, cls: type[msgspec.Struct]) -> None:
        config = cls.__struct_config__
        super().__init__(cls, has_identity=not (config.frozen and config.eq))
        if hasattr(cls, "__post_init__"):
            raise TypeError(
                f"{self.name} is a Struct with __post_init__, which would run again when a "
                "snapshot is restored: make it a dataclass"
            )

    def _start(self) -> Any:
        return self.cls(**dict.fromkeys(self.fields))

    def _fill(self, started: Any, attributes: Iterable[tuple[str, Any]]) -> Any:
        value = self._start() if started is None else started
        for name, part in attributes:
            setter = msgspec.structs.force_setattr if name in self.fields else setattr
            setter(value, name, part)
        return value


class _NamedTupleKind(RecordKind):
    def _fill(self, started: None, attributes: Iterable[tuple[str, Any]]) -> Any:  # noqa: ARG002
        by_name = dict(attributes)
        value = tuple.__new__(self.cls, [by_name.pop(name) for name in self.fields])
        for name, part in by_name.items():
            setattr(value, name, part)
        return value


def record_kind_of(cls: type[Any]) -> tuple[RecordKind, dict[str, Default]] | None:
    """Returns the kind of a class and the defaults of all its fields; None if it is no record."""
    if issubclass(cls, msgspec.Struct):
        struct_fields = msgspec.structs.fields(cls)
        defaults = {each.name: _default(each, msgspec.NODEFAULT) for each in struct_fields}
        return _StructKind(cls), defaults
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        given = cls._field_defaults  # type: ignore[attr-defined]
        defaults = {name: constant(given[name]) if name in given else None for name in cls._fields}
        return _NamedTupleKind(cls, has_identity=False), defaults
    if dataclasses.is_dataclass(cls) and _is_plain_object(cls):
        options = cls.__dataclass_params__  # type: ignore[attr-defined]
        fields = dataclasses.fields(cls)
        defaults = {each.name: _default(each, dataclasses.MISSING) for each in fields}
        return RecordKind(cls, has_identity=not (options.frozen and options.eq)), defaults
    return None


def _is_plain_object(cls: type[Any]) -> bool:
    """Whether instances have no contents but fields and `__dict__`; a subclass of list has."""
    members = inspect.getmembers_static(cls, inspect.ismemberdescriptor)
    if any(name not in cls.__dataclass_fields__ for name, _ in members):
        return False
    return all(base is object or base.__module__ != "builtins" for base in cls.__mro__)


def _default(field: Any, missing: object) -> Default:
    if field.default_factory is not missing:
        return partial(field.default_factory)
    return None if field.default is missing else constant(field.default)


def constant(value: object) -> Default:
    return lambda: value
