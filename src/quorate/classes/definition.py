"""Inspects and validates a replicated class: its state, commands, queries and their types.

The resulting `ClassDefinition` checks and encodes call arguments and the state, both on a node and
in unit tests.
"""

import copy
import dataclasses
import inspect
import typing
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import islice
from typing import Any, ClassVar

import msgspec

from quorate.classes.errors import UnstorableError
from quorate.classes.marks import MethodMark, mark_of
from quorate.classes.values.annotations import ANYTHING, hints_of
from quorate.classes.values.catalog import TypeCatalog, advising, check_value, describe_mismatch
from quorate.classes.values.codec import ValueCodec, encode_atoms
from quorate.classes.values.kinds import ATOMS, type_name
from quorate.classes.values.records import DeclaredField, Default, RecordKind, constant

SMALL_STATE_PIECES = 2
"""A state that encodes to more pieces than this is too large to check between two calls."""

_VARIADIC = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


class Arguments(msgspec.Struct, frozen=True):
    """The encoded arguments of a call."""

    since: int
    """The version of the class that has to be in force for the call."""
    keywords: tuple[str, ...]
    """The names of the last values, which were passed by keyword."""
    values: bytes
    """A tuple of all values, encoded as one so that shared objects stay shared."""


class DeclaredMethod:
    """A command or query."""

    def __init__(self, cls: type, name: str, mark: MethodMark, catalog: TypeCatalog) -> None:
        self.name = name
        self.title = f"{type_name(cls)}.{name}"
        self.function: Callable[..., Any] = getattr(cls, name)
        """The method with all its decorators."""
        self.is_command, self.since = mark.is_command, mark.since
        self._catalog, self._codec = catalog, ValueCodec(catalog)
        hints = hints_of(mark.function)
        parameters = list(inspect.signature(mark.function).parameters.values())
        if not parameters:
            raise TypeError(f"{self.title} needs the parameter `self`")
        self._signature = inspect.Signature(parameters[1:])
        self.parameters = {each.name: self._declare(each, hints) for each in parameters[1:]}
        catalog.declare("return", hints.get("return", Any), None, f"the result of {self.title}")
        positional = [each for each in parameters[1:] if each.kind < each.VAR_POSITIONAL]
        self._positional = [self.parameters[each.name] for each in positional]
        self._plain_counts = [
            count for count in range(len(positional) + 1) if self._binds((None,) * count, {})
        ]
        # Caches the primitive argument types that have passed the check, with the class version
        # that such a call needs.
        self._checked_atoms: dict[tuple[type, ...], int] = {}

    def _declare(self, parameter: inspect.Parameter, hints: Mapping[str, Any]) -> DeclaredField:
        place = f"the parameter {parameter.name!r} of {self.title}"
        if parameter.name not in hints:
            raise TypeError(f"{place} needs an annotation")
        default = None if parameter.default is parameter.empty else constant(parameter.default)
        if default is not None and type(parameter.default).__hash__ is None:
            raise TypeError(f"{place} has a mutable default, which calls would share: use None")
        return self._catalog.declare(parameter.name, hints[parameter.name], default, place)

    def accepts(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
        """Whether the number and the names of the arguments fit the parameters."""
        return (not kwargs and len(args) in self._plain_counts) or self._binds(args, kwargs)

    def _binds(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
        try:
            self._signature.bind(*args, **kwargs)
        except TypeError:
            return False
        return True

    def encode(
        self, args: tuple[Any, ...], kwargs: Mapping[str, Any], *, version: int | None = None
    ) -> Arguments:
        """Checks and encodes the arguments of a call, or raises `TypeError`.

        Args:
            version: the version in force, if a command makes the call. Fields added by later
                versions are then omitted, as they are from the state. If None, the call requires
                the latest version among the fields that it uses.
        """
        types = tuple(map(type, args))
        if not kwargs and (known := self._checked_atoms.get(types)):
            return Arguments(known, (), encode_atoms(args))
        since, are_atoms = self.since, not kwargs and len(args) in self._plain_counts
        passed = self._pair_with_parameters(args, kwargs)
        for field, value in passed:
            since = max(since, field.since)
            if type(value) not in field.annotation.atoms:
                place, are_atoms = f"{self.title}(): {field.name}", False
                used = check_value(value, field.annotation, self._catalog, place)
                since = since if version else max(since, used)
        if are_atoms:
            self._checked_atoms[types] = since
        encode = self._codec.encode if version else self._codec.encode_arguments
        try:
            values = encode((*args, *kwargs.values()), version=version or since)
        except TypeError:
            for field, value in passed:  # encode each value separately, to name the parameter
                place = f"{self.title}(): {field.name}"
                if version:
                    self._codec.encode(value, place)
                else:
                    with advising():
                        self._codec.encode_arguments((value,), place)
            raise
        return Arguments(since, tuple(kwargs), values)

    def _pair_with_parameters(
        self, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> list[tuple[DeclaredField, Any]]:
        if not kwargs and len(args) in self._plain_counts:
            return list(zip(self._positional, args, strict=False))
        try:
            bound = self._signature.bind(*args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{self.title}(): {error}") from None
        pairs = []
        for name, value in bound.arguments.items():
            values: Iterable[Any] = [value]
            if self._signature.parameters[name].kind in _VARIADIC:
                values = value.values() if isinstance(value, dict) else value
            pairs += [(self.parameters[name], each) for each in values]
        return pairs


class _InstanceKind(RecordKind):
    """The kind for the user's object. Its fixed stored name cannot collide with a type name."""

    is_root = True

    def __init__(self, cls: type, attributes: Mapping[str, DeclaredField]) -> None:
        super().__init__(cls, attributes)
        self.name = "self"
        self.shape = (self.name, *self.shape[1:])


class ClassDefinition:
    """A replicated class whose annotations have been evaluated and checked.

    Raises:
        TypeError: the class cannot be replicated; the text says why.
    """

    def __init__(self, cls: type[Any]) -> None:
        self.cls, self.name = cls, type_name(cls)
        self.version: int = cls.version
        """The version that this release of the class declares."""
        self._catalog = TypeCatalog()
        hints = {name: hint for name, hint in hints_of(cls).items() if not _is_class_variable(hint)}
        self.attributes = {
            name: self._catalog.declare(name, hint, _default_of(cls, name), f"{self.name}.{name}")
            for name, hint in hints.items()
        }
        """The attributes that make up the state, by name."""
        marks = {name: mark_of(member) for name, member in inspect.getmembers_static(cls)}
        self.methods = {
            name: DeclaredMethod(cls, name, mark, self._catalog)
            for name, mark in marks.items()
            if mark is not None
        }
        self.reply_codec = ValueCodec(TypeCatalog(self._catalog))
        """Encodes results and exceptions, which may hold types that no annotation names."""
        self._catalog.add(_InstanceKind(cls, self.attributes))
        self.codec = ValueCodec(self._catalog)
        """Encodes the state and arguments."""
        self._by_function = {
            member: self.methods[name]
            for base in cls.__mro__
            for name, member in vars(base).items()
            if name in self.methods and mark_of(member) is not None
        }
        self._check_versions()
        self.is_initial_state_checked = False

    def _check_versions(self) -> None:
        added = {method.title: method.since for method in self.methods.values()}
        fields = {method.title: method.parameters for method in self.methods.values()}
        for kind in self.codec.kinds():
            if isinstance(kind, RecordKind):
                fields[type_name(kind.cls)] = dict(kind.fields)
        for owner, declared in fields.items():
            added |= {f"{name!r} of {owner}": field.since for name, field in declared.items()}
        for place, since in added.items():
            if since > self.version:
                raise TypeError(
                    f"{place} is added in version {since}, but {self.name} has version "
                    f"{self.version}: write `class {self.name}(Replicated, version={since})`"
                )

    def method_of(self, function: object) -> DeclaredMethod:
        """Returns the method that a caller means by `Class.method`, or raises `TypeError`.

        A method of a base class stands for the method that overrides it.
        """
        if callable(function) and (method := self._by_function.get(function)):
            return method
        name = getattr(function, "__name__", "")
        if name in self.methods and inspect.ismethod(function):
            raise TypeError(f"pass the method of the class, {self.name}.{name}, not of an instance")
        raise TypeError(
            f"{getattr(function, '__qualname__', repr(function))} is not a method of {self.name} "
            "that is marked with @command or @query"
        )

    def decode(self, arguments: Arguments) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Returns new copies of the positional and the keyword arguments."""
        values = self.codec.decode(arguments.values)
        if not arguments.keywords:
            return values, {}
        count = len(values) - len(arguments.keywords)
        return values[:count], dict(zip(arguments.keywords, values[count:], strict=True))

    def check_assignment(self, field: DeclaredField, value: object) -> None:
        """Raises `TypeError` if the value has the wrong type. Nested values are not checked."""
        if type(value) in field.annotation.atoms:
            return
        place = f"{self.name}.{field.name}"
        if not field.annotation.accepts(value):
            raise TypeError(describe_mismatch(place, value, field.annotation))
        try:
            if type(value) not in ATOMS:
                self._catalog.kind_of(type(value))
        except UnstorableError as error:
            raise UnstorableError(f"{place} cannot be stored, because it is {error}") from None

    def encode_if_small(self, instance: object) -> list[bytes] | None:
        """Returns the encoded state, or None if it is large. May raise `UnstorableError`."""
        pieces = list(islice(self.codec.pieces(instance), SMALL_STATE_PIECES + 1))
        return pieces if len(pieces) <= SMALL_STATE_PIECES else None

    def check_initial_state(self) -> None:
        """Raises `TypeError` if a new instance is invalid, or differs from another new instance."""
        first, second = self.cls(), self.cls()
        self.check_state(first)
        for name in self.attributes:
            one, other = (self.codec.encode(getattr(each, name)) for each in (first, second))
            if one != other:
                raise TypeError(
                    f"the initial value of {self.name}.{name} varies, so nodes would differ: "
                    "set it in a command"
                )
        self.is_initial_state_checked = True

    def check_state(self, instance: object) -> None:
        """Raises `TypeError` for a value that contradicts its annotation or cannot be stored.

        It takes as long as a snapshot.
        """
        for name in self.attributes:
            if name not in vars(instance):
                raise TypeError(f"{self.name}.{name} has no value: give it a default")
        check_value(instance, ANYTHING, self._catalog, self.name)
        with advising():
            for _ in self.codec.pieces(instance):
                pass


def _is_class_variable(hint: object) -> bool:
    return hint is ClassVar or typing.get_origin(hint) is ClassVar


def _default_of(cls: type, name: str) -> Default:
    default = getattr(cls, name, dataclasses.MISSING)
    if isinstance(default, dataclasses.Field):
        if default.default_factory is not dataclasses.MISSING:
            return partial(default.default_factory)
        default = default.default
    return None if default is dataclasses.MISSING else partial(copy.deepcopy, default)
