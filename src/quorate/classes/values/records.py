"""Serializes *records*: dataclasses, Structs, NamedTuples, and the replicated class itself.

Fields are stored by name, so a later release may reorder them and add fields with defaults.
"""

import dataclasses
import gc
import inspect
from collections.abc import Callable, Container, Iterable, Mapping
from functools import cached_property, partial
from itertools import repeat
from operator import attrgetter, is_
from typing import Any

import msgspec

from quorate.classes.errors import UnstorableError
from quorate.classes.values.annotations import Annotation
from quorate.classes.values.kinds import Recipe, TakenApart, ValueKind, type_name
from quorate.replica.state_machine import IncompatibleClassError

Default = Callable[[], Any] | None
"""A function that returns a field's default, or None if the field has no default."""

UNDECLARED = "+"
"""The name prefix for a stored attribute that is not a field, such as one from `__post_init__`."""
UNSET = object()


@dataclasses.dataclass(frozen=True)
class DeclaredField:
    """An attribute, field or parameter."""

    name: str
    annotation: Annotation
    default: Default
    since: int
    """The version of the replicated class that adds it."""
    default_text: str = ""
    """If set, declarations show this text instead of the default's value."""

    def is_default(self, value: object) -> bool:
        if self.default is None:
            return False
        default = self.default()
        # Equality alone would confuse 0 with False, and Decimal("1.0") with Decimal("1").
        return type(value) is type(default) and value == default and repr(value) == repr(default)


class RecordKind(ValueKind):
    """A class whose instances are made empty and then get their attributes.

    No constructor runs: `__post_init__` has already had its effect on the stored values.

    Args:
        fields: its fields by name, in the order of their declaration.
        has_identity: false for a frozen class that compares by value.
    """

    def __init__(
        self, cls: type[Any], fields: Mapping[str, DeclaredField], *, has_identity: bool = True
    ) -> None:
        super().__init__(cls)
        _refuse_cached_properties(cls)
        self.fields = fields
        self.has_identity = has_identity
        self._names = sorted(fields)  # so a release that reorders them gives equal bytes
        self._latest_version = max((field.since for field in fields.values()), default=1)
        self._has_dict = cls.__dictoffset__ != 0
        self._get_all = attrgetter(*self._names) if len(fields) > 1 else None
        self.shape = (self.name, *self._names)

    def take_apart(self, value: Any, version: int) -> TakenApart:
        if self._get_all and version >= self._latest_version and self._has_only_fields(value):
            try:
                return self.shape, self._get_all(value)
            except AttributeError:
                pass  # a slot is not set
        stored = self._stored_attributes(value, version)
        return (self.name, *stored), tuple(stored.values())

    def attribute(self, value: Any, name: str) -> Any:
        """Returns the value of a field, or `UNSET`."""
        return getattr(value, name, UNSET)

    def uses(self, value: Any, field: DeclaredField) -> bool:
        """Whether a value would come back changed if the field were left out."""
        return not field.is_default(self.attribute(value, field.name))

    def _has_only_fields(self, value: object) -> bool:
        """Whether the value has no attributes besides its declared fields.

        This avoids `vars` where possible, because that permanently gives the object a dict. A
        million new dicts use memory, and trigger a full garbage collection that stalls the node. An
        object without a dict refers directly to its class and its attributes.
        """
        if not self._has_dict:
            return True
        known = [*map(getattr, repeat(value), self.fields, repeat(UNSET)), self.cls]
        found = gc.get_referents(value)
        if len(found) == len(known) and all(
            map(is_, found, known, strict=False)
        ):  # the usual order; faster
            return True
        if sorted(map(id, found)) == sorted(map(id, known)):
            return True
        return vars(value).keys() == self.fields.keys()

    def _stored_attributes(self, value: object, version: int) -> dict[str, Any]:
        stored = {}
        for name in self._names:
            part = self.attribute(value, name)
            if self.fields[name].since > version:
                continue
            if part is not UNSET:
                stored[name] = part
            elif not self._may_be_unset(name):
                raise UnstorableError(f"a {type_name(self.cls)} without its field {name!r}")
        for name, part in () if self._has_only_fields(value) else vars(value).items():
            if name not in self.fields and name != "__orig_class__":  # set by `Box[int]()`
                stored[UNDECLARED + name] = part
        return stored

    def recipe(self, details: list[Any]) -> Recipe:
        for name in details:
            if name not in self.fields and not name.startswith(UNDECLARED):
                raise IncompatibleClassError(f"{type_name(self.cls)} has no field {name!r}")
        stored = [name.removeprefix(UNDECLARED) for name in details]
        defaults = []
        for name, field in self.fields.items():
            if name not in stored and field.default is not None:
                stored.append(name)
                defaults.append(field.default)
            elif name not in stored and not self._may_be_unset(name):
                raise IncompatibleClassError(
                    f"{type_name(self.cls)}.{name} is new, so it needs a default"
                )
        names = [name for name in dict.fromkeys((*self.fields, *stored)) if name in stored]
        positions = [stored.index(name) for name in names]

        def finish(value: Any, parts: list[Any]) -> Any:
            if defaults:
                parts += [default() for default in defaults]
            return self._fill(value, zip(names, map(parts.__getitem__, positions), strict=True))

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
        stored = self._stored_attributes(value, self._latest_version).items()
        return next((f".{name.lstrip(UNDECLARED)}" for name, item in stored if item is part), "")


def _refuse_cached_properties(cls: type) -> None:
    for name, member in inspect.getmembers_static(cls):
        if isinstance(member, cached_property):
            raise TypeError(
                f"{type_name(cls)}.{name} is a cached_property, which lets a query change the "
                "state: make it a property"
            )


class _StructKind(RecordKind):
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


def defaults_of(cls: type[Any]) -> dict[str, Default] | None:
    """Returns the default of each field of a class, or None if the class is not a record."""
    if issubclass(cls, msgspec.Struct):
        try:
            fields = msgspec.structs.fields(cls)
        except NameError as error:
            raise TypeError(f"an annotation of {type_name(cls)} is wrong: {error}") from None
        return {each.name: _default(each, msgspec.NODEFAULT) for each in fields}
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        given = cls._field_defaults  # type: ignore[attr-defined]
        return {name: constant(given[name]) if name in given else None for name in cls._fields}
    if dataclasses.is_dataclass(cls) and is_plain_object(cls, cls.__dataclass_fields__):
        return {each.name: _default(each, dataclasses.MISSING) for each in dataclasses.fields(cls)}
    return None


def record_kind_of(cls: type[Any], fields: Mapping[str, DeclaredField]) -> RecordKind:
    """Returns the kind of a record, or raises `TypeError` if its values cannot be restored."""
    if issubclass(cls, tuple):
        return _NamedTupleKind(cls, fields, has_identity=False)
    is_struct = hasattr(cls, "__struct_config__")
    if is_struct and hasattr(cls, "__post_init__"):
        raise TypeError(
            f"{type_name(cls)} is a Struct with __post_init__, which would run again when a "
            "snapshot is restored: make it a dataclass"
        )
    options = cls.__struct_config__ if is_struct else cls.__dataclass_params__
    has_identity = not (options.frozen and options.eq)
    if has_identity:
        refuse_changing_hash(cls)
    return (_StructKind if is_struct else RecordKind)(cls, fields, has_identity=has_identity)


def refuse_changing_hash(cls: type) -> None:
    """Rejects a custom hash: in a cycle, a mutable value is hashed before its fields are set."""
    if inspect.isfunction(cls.__hash__):
        raise TypeError(
            f"{type_name(cls)} is hashed by fields that can change: make it frozen, with eq=True"
        )


def is_plain_object(cls: type[Any], fields: Container[str]) -> bool:
    """Whether instances hold only fields and `__dict__`, unlike a list subclass, for example."""
    slots = inspect.getmembers_static(cls, inspect.ismemberdescriptor)
    has_only_fields = all(name in fields for name, _ in slots)
    return has_only_fields and not any("__new__" in vars(base) for base in cls.__mro__[:-1])


def _default(field: Any, missing: object) -> Default:
    if field.default_factory is not missing:
        return partial(field.default_factory)
    return None if field.default is missing else constant(field.default)


def constant(value: object) -> Default:
    return lambda: value
