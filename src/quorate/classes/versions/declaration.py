"""What a version of a class declares: all that stored commands and snapshots rely on.

The entry that puts a version into force holds its declaration, and so does every snapshot. A later
release of the class can give the declaration of each earlier version, by leaving out what `since`
marks. Queries and the bodies of methods are not declared.

Declarations are stored, so the texts that this module makes never change.
"""

import hashlib
import inspect
from collections.abc import Callable
from enum import Flag
from functools import partial

import msgspec

from quorate.classes.definition import ClassDefinition, DeclaredMethod
from quorate.classes.errors import UnstorableError
from quorate.classes.values.kinds import ATOMS, EnumKind, ValueKind, type_name
from quorate.classes.values.records import DeclaredField, RecordKind

_SHOWN_BYTES = 48
"""A default with a longer encoding is declared by a hash."""

_Encode = Callable[[object], bytes]


class TypeDeclaration(msgspec.Struct, frozen=True):
    """One of the user's types.

    Attributes:
        kind: "record", "frozen record" or "enum".
        parts: the text of each field, or of each member, by name.
    """

    kind: str
    parts: dict[str, str]


class Declaration(msgspec.Struct, frozen=True):
    """A version of a class. Each text is an annotation with its default, such as `int = 0`.

    Attributes:
        attributes: the text of each attribute, with its initial value.
        commands: the text of each parameter, by command.
        types: the records and enums that annotations name.
    """

    name: str
    version: int
    attributes: dict[str, str]
    commands: dict[str, dict[str, str]]
    types: dict[str, TypeDeclaration]

    def encode(self) -> bytes:
        """Returns JSON with sorted keys, so that equal declarations give equal bytes."""
        return msgspec.json.encode(self, order="deterministic")


decode_declaration = msgspec.json.Decoder(Declaration).decode


def declaration_of(definition: ClassDefinition, version: int) -> Declaration:
    """Returns what the class declares of this version, which is not later than its own."""
    encode = partial(definition.codec.encode, version=version)
    initial = vars(definition.cls())
    types = {
        kind.name: declared
        for kind in definition.codec.kinds()
        if (declared := _declare_type(kind, version, encode)) is not None
    }
    return Declaration(
        name=definition.name,
        version=version,
        attributes={
            name: f"{field.annotation.text} = {_describe_value(initial[name], encode)}"
            for name, field in definition.attributes.items()
            if field.since <= version
        },
        commands={
            name: _declare_parameters(method, version, encode)
            for name, method in definition.methods.items()
            if method.is_command and method.since <= version
        },
        types=types,
    )


def _declare_type(kind: ValueKind, version: int, encode: _Encode) -> TypeDeclaration | None:
    if isinstance(kind, EnumKind):
        members = kind.cls.__members__.items()
        # Only a flag is stored by its value.
        texts = {name: str(each.value) if isinstance(each, Flag) else "" for name, each in members}
        return TypeDeclaration("enum", texts)
    if not isinstance(kind, RecordKind) or kind.is_root:
        return None
    texts = {
        name: _describe_field(field, encode)
        for name, field in kind.fields.items()
        if field.since <= version
    }
    return TypeDeclaration("record" if kind.has_identity else "frozen record", texts)


def _declare_parameters(method: DeclaredMethod, version: int, encode: _Encode) -> dict[str, str]:
    """Includes each position, because the log stores most arguments without their names."""
    texts = {}
    for position, each in enumerate(inspect.signature(method.function).parameters.values()):
        field = method.parameters.get(each.name)  # None for `self`
        if field is not None and field.since <= version:
            is_keyword = each.kind in {each.KEYWORD_ONLY, each.VAR_KEYWORD}
            is_variadic = each.kind in {each.VAR_POSITIONAL, each.VAR_KEYWORD}
            place = "by keyword" if is_keyword else f"at position {position}"
            count = ", any number" if is_variadic else ""
            texts[each.name] = f"{_describe_field(field, encode)} {place}{count}"
    return texts


def _describe_field(field: DeclaredField, encode: _Encode) -> str:
    if field.default is None:
        return field.annotation.text
    if isinstance(field.default, partial):  # it may read a clock, for the sake of callers
        return f"{field.annotation.text} = <factory>"
    return f"{field.annotation.text} = {_describe_value(field.default(), encode)}"


def _describe_value(value: object, encode: _Encode) -> str:
    name = type_name(type(value))
    try:
        encoded = encode(value)
    except UnstorableError:
        return f"<{name}>"
    if type(value) in ATOMS and len(encoded) <= _SHOWN_BYTES:
        return ascii(value)
    if type(value) in {list, dict, set, tuple} and not value:
        return ascii(value)
    return f"<{name} {hashlib.sha256(encoded).hexdigest()[:8]}>"
