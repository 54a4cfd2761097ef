"""`COMMAND`: describes this node's commands, based on their definitions."""

import functools
from collections.abc import Sequence

from quorate.kv.definitions.access import ANY, CHANNEL_NAME, READ, READ_ALL, WRITE, UsedKeys
from quorate.kv.definitions.arguments import Argument
from quorate.kv.definitions.definition import Definition
from quorate.kv.definitions.key_specs import KeySpec, key_specs, subcommand_key_specs
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.subcommands import Subcommand, Subcommands
from quorate.kv.errors import RefusedError, printable, reply_too_long
from quorate.kv.glob import glob_matches
from quorate.node.calls.requests import Immediate
from quorate.node.definitions.node_command import CommandResult, NodeContext, NodeFamily
from quorate.node.definitions.parser import CommandTable
from quorate.node.features.logins.permissions import unknown_subcommand
from quorate.protocol.replies import Reply, Shape, Shaped, SimpleString
from quorate.slices import in_parts
from quorate.wire.resp_reply import RespVersion, encode_array, encode_null, encode_reply

INTROSPECTION = NodeFamily("server")
_COMMAND = Subcommands[Immediate]("COMMAND", "connection")

_MAX_PATTERN_BYTES = 256
_FLAGS_OF_CATEGORIES = {"write": "write", "read": "readonly", "admin": "admin"}
_INHERITED_FLAGS = frozenset({"pubsub", "noscript", "loading", "stale"})
_KEY_FLAGS = {
    rights: Shaped(Shape.SET, [SimpleString(flag) for flag in flags.split()])
    for rights, flags in {
        ANY: "RO",
        READ: "RO access",
        WRITE: "RW update",
        READ | WRITE: "RW access update",
        CHANNEL_NAME: "not_key",
    }.items()
}
"""Key flags by required permission. Unlike Redis, we do not distinguish kinds of write."""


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
    descriptions = _descriptions(context.parser.table, context.level, context.state.protocol)
    return Immediate(encode_array([descriptions[name] for name in context.parser.commands]))


@_COMMAND.define("COUNT", "Return the number of commands.")
def count(context: NodeContext) -> Reply:
    return len(context.parser.commands)


@_COMMAND.define("DOCS [<command> ...]", "Return documentation on commands.")
def docs(context: NodeContext, *names: bytes) -> Reply | Immediate:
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
        has_keys = bool(subcommand_key_specs(command, subcommand))
        is_whole = subcommand.takes(len(call) - 1)
    if not has_keys:
        raise RefusedError("The command has no key arguments")
    if not is_whole:
        raise RefusedError("Invalid number of arguments specified for command")
    keys = [each for each in command.used_keys(call) if each[1] != READ_ALL]  # skip patterns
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
    descriptions = _descriptions(context.parser.table, context.level, context.state.protocol)
    null = encode_null(context.state.protocol)
    found = [descriptions.get(name.upper(), null) for name in names or context.parser.commands]
    if sum(map(len, found)) > context.parser.max_reply_bytes:
        raise reply_too_long(context.parser.max_reply_bytes)
    return Immediate(encode_array(found))


_COMMAND.define_help(was_unknown=True)


# The descriptions are cached in encoded form, because a tiny request can ask for all of them.


@functools.cache
def _descriptions(table: CommandTable, level: int, protocol: RespVersion) -> dict[bytes, bytes]:
    """Returns the descriptions of commands and subcommands, by name in capitals."""
    found: dict[str, Reply] = {}
    for command in table.at(level).values():
        inner = {form.name: _subcommand(command, form) for form in _forms(command, level)}
        own = _description(command, command.syntax.arity, command.flags, key_specs(command))
        found |= {command.name: [*own, [*inner.values()]], **inner}
    return {name.upper().encode(): encode_reply(each, protocol) for name, each in found.items()}


@functools.cache
def _categories_by_name(table: CommandTable, level: int) -> dict[bytes, tuple[str, ...]]:
    found: dict[bytes, tuple[str, ...]] = {}
    for command in table.at(level).values():
        found[command.name.encode()] = command.categories
        found |= {form.name.encode(): form.categories for form in _forms(command, level)}
    return found


@functools.cache
def _all_docs(table: CommandTable, level: int, protocol: RespVersion) -> bytes:
    return encode_reply({each.name: _doc(each) for each in table.at(level).values()}, protocol)


def _forms(command: Definition, level: int) -> list[Subcommand]:
    if command.subcommands is None or not command.subcommands.has_rules:
        return []
    return [form for form in command.subcommands.forms if form.syntax and form.level <= level]


def _subcommand(command: Definition, form: Subcommand) -> Reply:
    forms = [each for each in _forms(command, form.level) if each.name == form.name]
    length = 1 + min(each.least_length for each in forms)
    arity = -length if len(forms) > 1 or "[" in form.syntax else length
    flags = [flag for category, flag in _FLAGS_OF_CATEGORIES.items() if category in form.categories]
    flags += [flag for flag in command.flags if flag in _INHERITED_FLAGS]
    return [*_description(form, arity, flags, subcommand_key_specs(command, form)), []]


def _description(
    command: Definition | Subcommand, arity: int, flags: Sequence[str], specs: Sequence[KeySpec]
) -> list[Reply]:
    """Returns all fields except the subcommands.

    The command tips are empty, because no client should split a command.
    """
    fixed, positions = [spec for spec in specs if spec.kind == "fixed"], (0, 0, 0)
    if fixed:
        positions = fixed[0].position, fixed[-1].last or fixed[-1].position, fixed[-1].step
    if len(fixed) < len(specs):
        flags = [*flags, "movablekeys"]
    return [
        command.name.encode(),
        arity,
        [SimpleString(flag) for flag in flags],
        *positions,
        [SimpleString(f"@{category}") for category in command.categories],
        [],
        [_key_spec(spec) for spec in specs],
    ]


def _key_spec(spec: KeySpec) -> Reply:
    begin = _search("index", index=spec.position)
    find = _search("range", lastkey=spec.last, keystep=spec.step, limit=0)
    if spec.kind == "unknown":
        begin = find = _search("unknown")
    elif spec.kind == "counted":
        find = _search("keynum", keynumidx=0, firstkey=1, keystep=spec.step)
    elif spec.kind == "keyword":
        assert spec.argument is not None
        begin = _search("keyword", keyword=spec.argument.token, startfrom=spec.position)
        if spec.last:  # the second half of the arguments are the streams' ids
            find = _search("range", lastkey=spec.last, keystep=spec.step, limit=2)
    flags = _KEY_FLAGS[spec.rights]
    if spec.has_variable_rights:
        flags = Shaped(Shape.SET, [*flags.items, SimpleString("variable_flags")])
    return {"flags": flags, "begin_search": begin, "find_keys": find}


def _search(kind: str, **spec: Reply) -> Reply:
    return {"type": kind, "spec": spec}


def _doc(command: Definition) -> Reply:
    doc: dict[str, Reply] = {"summary": command.summary, "group": command.group}
    if command.syntax.arguments:
        doc["arguments"] = [
            _argument(each, key_specs(command)) for each in command.syntax.arguments
        ]
    return doc


def _argument(argument: Argument, specs: Sequence[KeySpec]) -> Reply:
    doc: dict[str, Reply] = {"name": argument.name or argument.token.lower(), "type": argument.type}
    if argument.type == "key":
        indexes = [index for index, spec in enumerate(specs) if spec.argument is argument]
        doc["key_spec_index"] = indexes[0] if indexes else 0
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
        doc["arguments"] = [_argument(part, specs) for part in argument.parts]
    return doc
