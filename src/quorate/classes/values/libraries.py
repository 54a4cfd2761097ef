"""Lets replicated classes store pydantic models, attrs classes, paths and IP addresses.

This module imports neither pydantic nor attrs: an application that uses their classes has already
loaded them. Their validators, converters and default factories run when an object is created, and
never when it is decoded.

These types are storable only if they appear in an annotation, even in results and under `Any`.
Earlier Quorate releases reject such an annotation. Any class that those releases can run therefore
produces the same replies and states in this release, both in a mixed cluster and when an old log is
replayed.
"""

import copy
import dataclasses
import inspect
import ipaddress
import sys
from collections.abc import Iterable, Mapping
from datetime import date, datetime
from functools import partial
from itertools import chain
from typing import Annotated, Any

from quorate.classes.values.annotations import AnyAnnotation, hints_of
from quorate.classes.values.kinds import ScalarKind, TakenApart, ValueKind, type_name
from quorate.classes.values.records import (
    UNDECLARED,
    UNSET,
    DeclaredField,
    Default,
    RecordKind,
    constant,
    is_plain_object,
    refuse_changing_hash,
)

Fields = dict[str, tuple[Any, Default]]
"""The annotation and the default of each field."""


def package_of(cls: type) -> str:
    return cls.__module__.partition(".")[0]


def library_fields(cls: type) -> Fields | None:
    """Returns the fields of a model or an attrs class; None for any other class."""
    if is_model(cls):
        return _model_fields(cls)
    return _attrs_fields(cls) if hasattr(cls, "__attrs_attrs__") else None


def library_record(cls: type, fields: Mapping[str, DeclaredField], name: str) -> RecordKind:
    """Returns the kind of a class that has `library_fields`, or raises `TypeError`."""
    return _ModelKind(cls, fields, name) if is_model(cls) else _AttrsKind(cls, fields)


def is_library_record(kind: ValueKind) -> bool:
    return isinstance(kind, _ModelKind | _AttrsKind)


def _default_by(factory: object) -> Default:
    """Accepts only a class as a default factory: a function may read a clock or other fields."""
    return partial(factory) if isinstance(factory, type) else None


# ---------------------------------------------------------------------- values without fields

_STAND_INS: dict[str, Any] = {
    **dict.fromkeys(("AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime"), datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), date),
    "EmailStr": str,
    "Json": Any,
    "IPvAnyAddress": ipaddress.IPv4Address | ipaddress.IPv6Address,
    "IPvAnyInterface": ipaddress.IPv4Interface | ipaddress.IPv6Interface,
    "IPvAnyNetwork": ipaddress.IPv4Network | ipaddress.IPv6Network,
}


def stand_in_for(cls: type) -> Any:
    """Returns the runtime type behind a validation-only pydantic class, or else None."""
    return _STAND_INS.get(cls.__name__) if package_of(cls) == "pydantic" else None


def library_scalar(cls: type) -> ValueKind | None:
    """Returns the kind for a path, an IP address, or a pydantic value without fields."""
    match package_of(cls), cls.__name__:
        case ("ipaddress", _) if hasattr(cls, "exploded"):
            return ScalarKind(cls, _text)
        case ("pathlib", _) if hasattr(cls, "__fspath__"):
            return ScalarKind(cls, _text)
        case ("pydantic" | "pydantic_core", _) if hasattr(cls, "unicode_string"):
            return ScalarKind(cls, _text, partial(_url, cls))
        case ("pydantic", "SecretStr" | "SecretBytes"):
            return ScalarKind(cls, lambda secret: (secret.get_secret_value(),))
        case ("pydantic", "ByteSize"):
            return ScalarKind(cls, lambda size: (int(size),))
        case ("pydantic_core", "TzInfo"):
            return ScalarKind(cls, lambda zone: (int(zone.utcoffset(None).total_seconds()),))
        case _:
            return None


def _text(value: object) -> tuple[str]:
    return (str(value),)


def _url(cls: type, text: str) -> object:
    """Rebuilds a URL without its class's constraints, which a field may have overridden."""
    core = sys.modules["pydantic_core"]
    parse = core.MultiHostUrl if hasattr(cls, "hosts") else core.Url
    parsed = parse(text)
    if str(parsed) != text and "preserve_empty_path" in inspect.signature(parse).parameters:
        parsed = parse(text, preserve_empty_path=True)
    if cls is parse:
        return parsed
    url: object = object.__new__(cls)
    object.__setattr__(url, "_url", parsed)
    return url


# ---------------------------------------------------------------------- pydantic's models

_FIELDS_SET, _EXTRA = "__pydantic_fields_set__", "__pydantic_extra__"
_PRIVATE = "__pydantic_private__"


def is_model(cls: type) -> bool:
    return hasattr(cls, "model_rebuild") and hasattr(cls, _FIELDS_SET)


def model_zone() -> type:
    """Returns the `tzinfo` class that pydantic uses for parsed times."""
    zone: type = sys.modules["pydantic_core"].TzInfo
    return zone


def generic_parts(cls: Any) -> tuple[type | None, tuple[Any, ...]]:
    """Returns `Page` and `(int,)` for the model `Page[int]`, which is a class of its own."""
    metadata = getattr(cls, "__pydantic_generic_metadata__", {})
    return metadata.get("origin"), metadata.get("args", ())


def is_self_reference(hint: object) -> bool:
    return type(hint).__name__ == "PydanticRecursiveRef"


def default_in_field(default: Default) -> Default:
    """Returns the real default if the given one is a result of pydantic's `Field`; else None."""
    info: Any = None if default is None or isinstance(default, partial) else default()
    if package_of(type(info)) != "pydantic" or not hasattr(info, "default_factory"):
        return None
    needs_fields = getattr(info, "default_factory_takes_validated_data", False)
    return None if needs_fields else info.default_factory or _pydantic_default(info)


def _pydantic_default(info: Any) -> Default:
    """Returns the default of a `Field` or `PrivateAttr`."""
    if info.default is sys.modules["pydantic_core"].PydanticUndefined:
        return _default_by(info.default_factory)
    return lambda: copy.deepcopy(info.default)


def _model_fields(cls: Any) -> Fields:
    if cls.model_rebuild(raise_errors=False) is False:
        raise TypeError(
            f"an annotation of {type_name(cls)} cannot be evaluated: define its names, and call "
            f"{cls.__name__}.model_rebuild()"
        )
    fields: Fields = {}
    for name, info in cls.model_fields.items():
        hint = Annotated[info.annotation, *info.metadata] if info.metadata else info.annotation
        fields[name] = hint, _pydantic_default(info)
    for name, info in cls.__private_attributes__.items():
        fields[name] = _private_hint(cls, name), _pydantic_default(info)
    return fields


def _private_hint(cls: type, name: str) -> Any:
    """Evaluates one annotation alone, since those of `BaseModel` may have undefined names."""
    for base in cls.__mro__:
        if (hint := inspect.get_annotations(base).get(name)) is not None:
            body = {"__module__": base.__module__, "__annotations__": {name: hint}}
            return hints_of(type(base.__name__, (), body))[name]
    return Any


class _ModelKind(RecordKind):
    """The kind for a pydantic model.

    Private attributes count as fields. The extras and `model_fields_set` are two more parts.
    """

    def __init__(self, cls: Any, fields: Mapping[str, DeclaredField], name: str) -> None:
        # The model has checked its fields, and a validator may have given them another type.
        unchecked = {
            key: dataclasses.replace(field, annotation=AnyAnnotation(field.annotation.text, object))
            for key, field in fields.items()
        }
        self._private = frozenset(cls.__private_attributes__)  # they can change in a frozen model
        is_frozen = cls.model_config.get("frozen")
        super().__init__(cls, unchecked, has_identity=bool(self._private) or not is_frozen)
        self.name = name
        if not is_frozen:
            refuse_changing_hash(cls)

    def attribute(self, value: Any, name: str) -> Any:
        holder = (value.__pydantic_private__ or {}) if name in self._private else vars(value)
        return holder.get(name, UNSET)

    def uses(self, value: Any, field: DeclaredField) -> bool:
        return field.name in value.__pydantic_fields_set__ or super().uses(value, field)

    def take_apart(self, value: Any, version: int) -> TakenApart:
        stored = self._stored_attributes(value, version)
        return (self.name, *stored), tuple(stored.values())

    def _has_only_fields(self, value: object) -> bool:
        return vars(value).keys() <= self.fields.keys()

    def _stored_attributes(self, value: Any, version: int) -> dict[str, Any]:
        stored, extra = super()._stored_attributes(value, version), value.__pydantic_extra__
        stored.pop(UNDECLARED + _PRIVATE, None)  # a RootModel has it in its `__dict__`
        stored.pop(UNDECLARED + _EXTRA, None)
        left_out = self.fields.keys() - stored.keys() - set(extra or ())
        stored[UNDECLARED + _FIELDS_SET] = tuple(sorted(value.__pydantic_fields_set__ - left_out))
        if extra is not None:
            stored[UNDECLARED + _EXTRA] = tuple(chain.from_iterable(extra.items()))
        return stored

    def _may_be_unset(self, name: str) -> bool:
        return name in self._private and self.fields[name].default is None

    def _fill(self, started: Any, attributes: Iterable[tuple[str, Any]]) -> Any:
        value, public = self._start() if started is None else started, dict(attributes)
        private = {name: public.pop(name) for name in list(public) if name in self._private}
        extra = public.pop(_EXTRA, None)
        slots = {
            _FIELDS_SET: set(public.pop(_FIELDS_SET)),
            _EXTRA: None if extra is None else dict(zip(extra[::2], extra[1::2], strict=True)),
            _PRIVATE: private if self._private else None,
        }
        vars(value).update(public)
        for name, part in slots.items():
            if part is not None or getattr(self.cls, name) is not None:  # a RootModel hides two
                object.__setattr__(value, name, part)
        return value


# ---------------------------------------------------------------------- attrs


def _attrs_fields(cls: Any) -> Fields:
    attr, hints = sys.modules["attr"], hints_of(cls)
    fields: Fields = {}
    for each in cls.__attrs_attrs__:
        if each.default is attr.NOTHING or each.converter is not None:
            default = None
        elif isinstance(each.default, attr.Factory):
            default = None if each.default.takes_self else _default_by(each.default.factory)
        else:
            default = constant(each.default)
        fields[each.name] = hints.get(each.name, each.type or Any), default
    return fields


class _AttrsKind(RecordKind):
    def __init__(self, cls: Any, fields: Mapping[str, DeclaredField]) -> None:
        hashed = cls.__hash__.__code__.co_names if inspect.isfunction(cls.__hash__) else ()
        if "_attrs_cached_hash" in hashed or not is_plain_object(cls, fields):
            raise TypeError(
                f"{type_name(cls)} holds more than its fields: do without cache_hash, "
                "cached_property and built-in bases"
            )
        is_frozen = cls.__setattr__.__name__ == "_frozen_setattrs"
        super().__init__(cls, fields, has_identity=not is_frozen or cls.__eq__ is object.__eq__)
        self._set_later = {each.name for each in cls.__attrs_attrs__ if not each.init}
        if self.has_identity:
            refuse_changing_hash(cls)

    def _may_be_unset(self, name: str) -> bool:
        return name in self._set_later and self.fields[name].default is None
