"""Decides whether a class can keep the data of a declared version, and says what to do if not.

The rule: a class declares of each earlier version exactly what that version has declared itself.
Only two things may be added without a mark: a type, since subclasses are found as they are
imported, and in a later version the member of an enum.
"""

import hashlib
from collections.abc import Iterator, Mapping
from functools import partial

from quorate.classes.definition import ClassDefinition
from quorate.classes.versions.declaration import Declaration, declaration_of, decode_declaration
from quorate.replica.state_machine import IncompatibleClassError, OwnVersion
from quorate.wire.announcement import MachineVersion

_FINGERPRINT_BYTES = 16


def own_version(definition: ClassDefinition) -> OwnVersion:
    """Returns the version of a class as its node announces, declares and checks it."""
    declaration = declaration_of(definition, definition.version).encode()
    fingerprint = hashlib.sha256(declaration).digest()[:_FINGERPRINT_BYTES]
    announced = MachineVersion(definition.name, definition.version, fingerprint)
    return OwnVersion(announced, declaration, partial(check_declaration, definition))


def check_declaration(definition: ClassDefinition, data: bytes) -> int:
    """Returns the version of a stored declaration, or raises `IncompatibleClassError`."""
    stored, name = decode_declaration(data), definition.name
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
    found = list(_differences(stored, declaration_of(definition, version), is_later=is_later))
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
