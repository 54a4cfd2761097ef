"""Builds Redis key specifications, which clients use to find a command's keys for routing.

Key positions are derived from the syntax. Rights are found by passing a sample call to the
command's definition.
"""

import functools
from typing import Literal, NamedTuple

from quorate.kv.definitions.access import CHANNEL_NAME, READ, WRITE
from quorate.kv.definitions.arguments import Argument
from quorate.kv.definitions.definition import Definition
from quorate.kv.definitions.subcommands import Subcommand

_SAMPLE_KEY = b"key"
_RIGHTS_BY_OPTIONS = frozenset({"bitfield", "delex", "set"})


class KeySpec(NamedTuple):
    """Adjacent keys that need equal rights."""

    kind: Literal["fixed", "counted", "keyword", "unknown"]
    rights: int
    position: int = 0
    """The position of the first key or of the key count, or where the keyword search starts."""
    last: int = 0
    """0 for one key; otherwise the position of the last one, counted from the end."""
    step: int = 1
    argument: Argument | None = None
    has_variable_rights: bool = False


@functools.cache
def key_specs(command: Definition) -> tuple[KeySpec, ...]:
    """Returns a command's key specs; none if it has subcommands. Shard channels count as keys."""
    if command.subcommands is not None:
        return ()
    if "shardchannel" in command.syntax.text:
        return (KeySpec("fixed", CHANNEL_NAME, 1, -1 if command.syntax.arity < 0 else 0),)
    if command.name in _RIGHTS_BY_OPTIONS:
        return (KeySpec("fixed", READ | WRITE, 1, has_variable_rights=True),)
    specs: list[KeySpec] = []
    position, previous = 1, ""
    for argument in command.syntax.arguments:
        if argument.token == "BY":  # noqa: S105 - `SORT` makes keys from this pattern
            specs.append(KeySpec("unknown", READ))
        for choice in argument.parts if argument.is_choice else (argument,):
            if (*choice.parts, choice)[0].type != "key":
                continue
            rights = _rights_of(command, argument, choice)
            if specs and specs[-1].kind == "unknown":  # a pattern may look like the keyword
                spec = KeySpec("unknown", rights)
            elif previous == "numkeys":
                spec = KeySpec("counted", rights, position - 1, -1, choice.length)
            elif choice.token:
                spec = KeySpec("keyword", rights, position, -1 if choice.is_multiple else 0)
            else:
                last = command.syntax.keys[1] if choice.is_multiple else 0
                spec = KeySpec("fixed", rights, position, last, choice.length)
            specs.append(spec._replace(argument=choice))
        position += 0 if argument.is_optional else argument.length
        previous = argument.name
    return tuple(specs)


def subcommand_key_specs(command: Definition, subcommand: Subcommand) -> tuple[KeySpec, ...]:
    name, *words = subcommand.syntax.split()
    if words[:1] != ["<key>"]:
        return ()
    used = command.used_keys([command.name.upper().encode(), name.encode(), _SAMPLE_KEY])
    return tuple(KeySpec("fixed", rights, 2) for _, rights in used)


def _rights_of(command: Definition, argument: Argument, choice: Argument) -> int:
    call = [command.name.upper().encode()]
    for each in command.syntax.arguments:
        if each is argument:
            call += _sample(choice, _SAMPLE_KEY)
        elif not each.is_optional:
            call += _sample(each, b"1")
    return dict(command.used_keys(call))[_SAMPLE_KEY]


def _sample(argument: Argument, value: bytes) -> list[bytes]:
    words = [argument.token.encode()] if argument.token else []
    for part in argument.parts[:1] if argument.is_choice else argument.parts:
        words += _sample(part, value)
    return [*words, value] if argument.name else words
