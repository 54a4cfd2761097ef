"""`COMMAND`: the commands of this node as their definitions describe them."""

import functools

from quorate.kv.table.arguments import Argument
from quorate.kv.table.definition import Definition
from quorate.kv.table.subcommands import UNKNOWN, Subcommands
from quorate.node.commands.context import NodeContext
from quorate.node.connections.requests import Immediate
from quorate.node.parsing.definition import CommandResult, NodeFamily
from quorate.node.parsing.table import CommandTable
from quorate.protocol.replies import Reply, SimpleString
from quorate.wire.resp_reply import RespVersion, encode_array, encode_null, encode_reply

INTROSPECTION = NodeFamily("server", "The commands themselves")
_COMMAND = Subcommands[Immediate]("COMMAND", "connection")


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


@_COMMAND.define("INFO [<command> ...]", "Return details about commands.")
def info(context: NodeContext, *names: bytes) -> Immediate:
    descriptions = _descriptions(context.parser.table, context.level)
    null = encode_null(context.state.protocol)
    found = [descriptions.get(name.upper(), null) for name in names or descriptions]
    return Immediate(encode_array(found))


_COMMAND.define_help(wrong_length=UNKNOWN)


# Encoded once, because a client can request all of them with a few bytes.


@functools.cache
def _descriptions(table: CommandTable, level: int) -> dict[bytes, bytes]:
    """Returns the descriptions by name. They are identical in RESP2 and RESP3."""
    return {name: encode_reply(_description(each), 2) for name, each in table.at(level).items()}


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
