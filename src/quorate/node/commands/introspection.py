"""`COMMAND`: the commands of this node as their definitions describe them."""

import functools
from collections.abc import Sequence

from quorate.kv.errors import RefusedError, printable
from quorate.kv.glob import glob_matches
from quorate.kv.table.access import ANY, READ, READ_ALL, WRITE, UsedKeys
from quorate.kv.table.arguments import Argument
from quorate.kv.table.definition import Definition
from quorate.kv.table.parsing import syntax_error
from quorate.kv.table.subcommands import Subcommands
from quorate.node.calls.requests import Immediate
from quorate.node.logins.permissions import unknown_subcommand
from quorate.node.requests.node_command import CommandResult, NodeContext, NodeFamily
from quorate.node.requests.parser import CommandTable
from quorate.protocol.replies import Reply, Shape, Shaped, SimpleString
from quorate.slices import in_parts
from quorate.wire.resp_reply import RespVersion, encode_array, encode_null, encode_reply

INTROSPECTION = NodeFamily("server")
_COMMAND = Subcommands[Immediate]("COMMAND", "connection")

_MAX_PATTERN_BYTES = 256
_KEY_FLAGS = {
    rights: Shaped(Shape.SET, [SimpleString(flag) for flag in flags.split()])
    for rights, flags in {
        ANY: "RO",
        READ: "RO access",
        WRITE: "RW update",
        READ | WRITE: "RW access update",
    }.items()
}
"""A definition has only the rights that a key needs. Redis also tells the kinds of write apart."""


@INTROSPECTION.command(
    "COMMAND [subcommand ...]",
    "loading stale @connection",
    "Describes the commands.",
    subcommands=_COMMAND,
)
def command_(context: NodeContext, *arguments: bytes) -> CommandResult:
    return _COMMAND.execute(context, arguments)


@_COMMAND.define("", "Return details about all commands.")
def all_commands(context: NodeContext) -> Immediate:
    return Immediate(encode_array([*_descriptions(context.parser.table, context.level).values()]))


@_COMMAND.define("COUNT", "Return the number of commands.")
def count(context: NodeContext) -> Reply:
    return len(context.parser.commands)


@_COMMAND.define("DOCS [<command> ...]", "Return documentation on commands.")
def docs(context: NodeContext, *names: bytes) -> "Reply | Immediate":
    parser = context.parser
    if not names:
        return Immediate(_all_docs(parser.table, parser.level, context.state.protocol))
    found = [parser.commands.get(name.upper()) for name in names]
    return {command.name: _doc(command) for command in found if command is not None}


@_COMMAND.define("GETKEYS <command> [<argument> ...]", "Return the keys of a call.")
def getkeys(context: NodeContext, *call: bytes) -> Reply:
    return [key for part in in_parts(_keys_of(context, [*call])) for key, _ in part]


@_COMMAND.define(
    "GETKEYSANDFLAGS <command> [<argument> ...]", "Return the keys of a call, and how it uses each."
)
def getkeysandflags(context: NodeContext, *call: bytes) -> Reply:
    keys = _keys_of(context, [*call])
    return [[key, _KEY_FLAGS[rights]] for part in in_parts(keys) for key, rights in part]


def _keys_of(context: NodeContext, call: list[bytes]) -> UsedKeys:
    command = context.parser.commands.get(call[0].upper())
    if command is None or unknown_subcommand(command, call):
        raise RefusedError("Invalid command specified")
    call[0] = call[0].upper()
    subcommand = command.subcommands.find(call[1]) if command.subcommands and call[1:] else None
    if subcommand is None:
        has_keys, arity = _has_key(command.syntax.arguments), command.syntax.arity
        is_whole = len(call) == arity or len(call) >= -arity > 0
    else:
        has_keys = any(word.strip("<>") == "key" for word in subcommand.syntax.split())
        is_whole = subcommand.takes(len(call) - 1)
    if not has_keys:
        raise RefusedError("The command has no key arguments")
    if not is_whole:
        raise RefusedError("Invalid number of arguments specified for command")
    keys = [each for each in command.used_keys(call) if each[1] != READ_ALL]  # a pattern is no key
    if not keys and not command.is_scripting:
        raise RefusedError("Invalid arguments specified for command")
    return keys


def _has_key(arguments: Sequence[Argument]) -> bool:
    return any(each.type == "key" or _has_key(each.parts) for each in arguments)


@_COMMAND.define(
    "LIST [FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]",
    "Return the names of commands and subcommands.",
)
def list_(context: NodeContext, *options: bytes) -> Reply:
    names = _categories_by_name(context.parser.table, context.level)
    match [option.lower() for option in options[:4]]:
        case []:
            return [*names]
        case [b"filterby", b"module", _]:
            return []
        case [b"filterby", b"aclcat", category]:
            wanted = printable(category)
            return [name for name, categories in names.items() if wanted in categories]
        case [b"filterby", b"pattern", pattern] if len(pattern) <= _MAX_PATTERN_BYTES:
            return [name for name in names if glob_matches(pattern, name)]
        case [b"filterby", b"pattern", _]:
            raise RefusedError(f"COMMAND LIST takes a pattern of up to {_MAX_PATTERN_BYTES} bytes")
        case _:
            raise syntax_error()


@_COMMAND.define("INFO [<command> ...]", "Return details about commands.")
def info(context: NodeContext, *names: bytes) -> Immediate:
    descriptions = _descriptions(context.parser.table, context.level)
    null = encode_null(context.state.protocol)
    found = [descriptions.get(name.upper(), null) for name in names or descriptions]
    return Immediate(encode_array(found))


_COMMAND.define_help(was_unknown=True)


# Encoded once, because a client can request all of them with a few bytes.


@functools.cache
def _descriptions(table: CommandTable, level: int) -> dict[bytes, bytes]:
    """Returns the descriptions by name. They are identical in RESP2 and RESP3."""
    return {name: encode_reply(_description(each), 2) for name, each in table.at(level).items()}


@functools.cache
def _categories_by_name(table: CommandTable, level: int) -> dict[bytes, tuple[str, ...]]:
    found: dict[bytes, tuple[str, ...]] = {}
    for command in table.at(level).values():
        found[command.name.encode()] = command.categories
        if command.subcommands is not None and command.subcommands.has_rules:
            forms = [form for form in command.subcommands.forms if form.level <= level]
            found |= {form.name.encode(): form.categories for form in forms if form.syntax}
    return found


@functools.cache
def _all_docs(table: CommandTable, level: int, protocol: RespVersion) -> bytes:
    return encode_reply({each.name: _doc(each) for each in table.at(level).values()}, protocol)


def _description(command: Definition) -> Reply:
    syntax, flags = command.syntax, command.flags
    return [
        command.name.encode(),
        syntax.arity,
        [SimpleString(flag) for flag in flags],
        *syntax.keys,
        [SimpleString(f"@{category}") for category in command.categories],
        [],
        [],
        [],
    ]


def _doc(command: Definition) -> Reply:
    doc: dict[str, Reply] = {"summary": command.summary, "group": command.group}
    if command.syntax.arguments:
        doc["arguments"] = [_argument(argument) for argument in command.syntax.arguments]
    return doc


def _argument(argument: Argument) -> Reply:
    doc: dict[str, Reply] = {"name": argument.name or argument.token.lower(), "type": argument.type}
    if argument.type == "key":
        doc["key_spec_index"] = 0
    if argument.token:
        doc["token"] = argument.token
    flags = [
        SimpleString(flag)
        for flag, is_set in (("optional", argument.is_optional), ("multiple", argument.is_multiple))
        if is_set
    ]
    if flags:
        doc["flags"] = flags
    if argument.parts:
        doc["arguments"] = [_argument(part) for part in argument.parts]
    return doc
