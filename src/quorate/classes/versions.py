"""Checks whether a release of a replicated class is compatible with the cluster's stored data.

A *declaration* is the schema of one class version. It contains everything that stored commands and
snapshots rely on, but no queries or method bodies. It is stored in the entry that puts the version
into force, and in every snapshot, so the strings in a declaration must never change.

A later release reconstructs an earlier version's declaration by omitting whatever `since` marks as
newer. The result must equal the stored declaration. Only two things may be added without `since`: a
type, because subclasses are discovered as they are imported, and, in a later version, an enum
member.
"""

import hashlib
import inspect
from collections.abc import Callable, Iterator, Mapping
from enum import Flag
from functools import lru_cache, partial, reduce
from operator import or_

import msgspec

from quorate.classes.definition import ClassDefinition, DeclaredMethod
from quorate.classes.errors import UnstorableError
from quorate.classes.values.codec import types_in
from quorate.classes.values.kinds import ATOMS, EnumKind, ValueKind, type_name
from quorate.classes.values.records import DeclaredField, RecordKind
from quorate.replica.state_machine import IncompatibleClassError, OwnVersion
from quorate.wire.announcement import MachineVersion

_FINGERPRINT_BYTES = 16

_SHOWN_BYTES = 48
"""A default with a longer encoding appears in the declaration as a hash."""

_Encode = Callable[[object], bytes]


class TypeDeclaration(msgspec.Struct, frozen=True):
    """One of the user's types."""

    kind: str
    """`record`, `frozen record` or `enum`."""
    parts: dict[str, str]
    """The text of each field, or of each member, by name."""


class Declaration(msgspec.Struct, frozen=True):
    """A version of a class. Each text is an annotation with its default, such as `int = 0`."""

    name: str
    version: int
    attributes: dict[str, str]
    """The text of each attribute, with its initial value."""
    commands: dict[str, dict[str, str]]
    """The text of each parameter, by command."""
    types: dict[str, TypeDeclaration]
    """The records and enums that annotations name."""

    def encode(self) -> bytes:
        """Returns JSON with sorted keys, so that equal declarations give equal bytes."""
        return msgspec.json.encode(self, order="deterministic")


_decode_declaration = lru_cache(maxsize=8)(msgspec.json.Decoder(Declaration).decode)


def own_version(definition: ClassDefinition) -> OwnVersion:
    """Returns what a node needs to announce, declare and check its class version."""
    declaration = _declaration_of(definition, definition.version).encode()
    fingerprint = hashlib.sha256(declaration).digest()[:_FINGERPRINT_BYTES]
    announced = MachineVersion(definition.name, definition.version, fingerprint)
    return OwnVersion(announced, declaration, partial(check_declaration, definition))


def check_declaration(definition: ClassDefinition, data: bytes) -> int:
    """Returns the version of a stored declaration, or raises `IncompatibleClassError`."""
    stored, name = _decode_declaration(data), definition.name
    version = stored.version
    if stored.name != name:
        raise IncompatibleClassError(
            f"the data belongs to the class {stored.name}, not to {name}: give this node a "
            f"directory of its own. If you have renamed the class, write `__qualname__ = "
            f'"{stored.name}"` in its body'
        )
    if version > definition.version:
        raise IncompatibleClassError(
            f"the cluster has raised {name} to version {version}, and this program has version "
            f"{definition.version}: start a release with version {version} or later"
        )
    is_later = definition.version > version
    found = list(_differences(stored, _declaration_of(definition, version), is_later=is_later))
    if found:
        added = definition.version if is_later else version + 1
        listed = "".join(f"\n- {difference}" for difference in found)
        raise IncompatibleClassError(
            f"{name} differs from version {version}, which has written the cluster's data:{listed}"
            f"\nKeep what version {version} has, unchanged. To add something, write `class {name}"
            f"(Replicated, version={added})`, and mark it with `@command(since={added})` or "
            f"`Annotated[..., since({added})]`. Or begin again with empty directories"
        )
    return version


def check_client(definition: ClassDefinition, data: bytes) -> int:
    """Does what `check_declaration` does, with advice for a process that only calls the class."""
    stored, name = _decode_declaration(data), definition.name
    version = stored.version
    if stored.name != name:
        raise IncompatibleClassError(f"the nodes replicate {stored.name}, not {name}")
    if version > definition.version:
        return check_declaration(definition, data)
    own = _declaration_of(definition, version)
    if found := list(_differences(stored, own, is_later=definition.version > version)):
        raise IncompatibleClassError(
            f"{name} differs from the nodes' version {version}: {'; '.join(found)}. Use their "
            "release of the class, or a later version"
        )
    return version


def find_undeclared(definition: ClassDefinition, data: bytes, values: bytes) -> str | None:
    """Names a type or enum member in `values` that is undeclared, so some node may lack it."""
    stored = _decode_declaration(data)
    declared = stored.types
    for name, parts in types_in(values):
        kind = definition.codec.kind_named(name)
        if isinstance(kind, EnumKind | RecordKind) and name not in declared:
            return name
        if isinstance(kind, EnumKind) and stored.version < definition.version:
            members, (member,) = declared[name].parts, parts
            if isinstance(member, str):
                if member not in members:
                    return f"{name}.{member}"
            elif member & ~reduce(or_, map(int, members.values()), 0):
                return f"{name}({member})"
    return None


def _differences(stored: Declaration, own: Declaration, *, is_later: bool) -> Iterator[str]:
    yield from _compare("the attribute {}", stored.attributes, own.attributes)
    yield from _compare(
        "the command {}", dict.fromkeys(stored.commands, ""), dict.fromkeys(own.commands, "")
    )
    for name in sorted(stored.commands.keys() & own.commands.keys()):
        place = f"the parameter {{}} of {name}"
        yield from _compare(place, stored.commands[name], own.commands[name])
    for name in sorted(stored.types.keys() & own.types.keys()):
        before, after = stored.types[name], own.types[name]
        if before.kind != after.kind:
            yield f"the {before.kind} {name} has become a different kind of type: {after.kind}"
        elif before.kind == "enum":
            parts = after.parts.items()
            kept = {part: text for part, text in parts if part in before.parts or not is_later}
            yield from _compare(f"the member {name}.{{}}", before.parts, kept)
        else:
            yield from _compare(f"the field {name}.{{}}", before.parts, after.parts)


def _compare(place: str, stored: Mapping[str, str], own: Mapping[str, str]) -> Iterator[str]:
    for name in sorted(stored.keys() | own.keys()):
        if name not in own:
            yield f"{place.format(name)} is missing"
        elif name not in stored:
            yield f"{place.format(name)} is new"
        elif stored[name] != own[name]:
            yield f"{place.format(name)} was `{stored[name]}`, and is `{own[name]}`"


# ---------------------------------------------------------------------- making a declaration


def _declaration_of(definition: ClassDefinition, version: int) -> Declaration:
    """Builds the declaration for `version`, which must not exceed the class's own version."""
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
    """Declares parameters with their positions, since the log stores most arguments unnamed."""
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
    if field.default_text:
        return f"{field.annotation.text} = {field.default_text}"
    if field.default is None:
        return field.annotation.text
    if isinstance(field.default, partial):  # a factory meant for callers may read a clock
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
