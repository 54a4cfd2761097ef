"""What `COMMAND` answers: the commands of this server as their definitions describe them."""

import functools

from quorate.kv.errors import CommandError
from quorate.kv.table.arguments import Argument
from quorate.kv.table.definition import Command
from quorate.kv.table.help import help_on
from quorate.node.connections.requests import printable
from quorate.node.parsing.parser import Arguments, commands_at
from quorate.protocol.replies import Reply, SimpleString
from quorate.wire.resp_reply import (
    RespVersion,
    encode_array,
    encode_integer,
    encode_null,
    encode_reply,
)

_HELP = {
    "(no subcommand)": "Return details about all commands.",
    "COUNT": "Return the number of commands.",
    "DOCS [<command> ...]": "Return documentation on commands.",
    "INFO [<command> ...]": "Return details about commands.",
}


def describe_commands(arguments: Arguments, level: int, protocol: RespVersion) -> bytes:
    """Returns the encoded reply to a `COMMAND ...`.

    Args:
        arguments: the call.
        level: of the cluster.
        protocol: of the reply.
    """
    match [word.upper() for word in arguments[1:]]:
        case [] | [b"INFO"]:
            return encode_array(list(_descriptions(level).values()))
        case [b"COUNT"]:
            return encode_integer(len(_descriptions(level)))
        case [b"COUNT", *_]:
            raise CommandError("wrong number of arguments for 'command|count' command")
        case [b"INFO", *names]:
            null = encode_null(protocol)
            return encode_array([_descriptions(level).get(name, null) for name in names])
        case [b"HELP"]:
            return encode_reply(help_on("COMMAND", _HELP), protocol)
        case [b"DOCS"]:
            return _all_docs(level, protocol)
        case [b"DOCS", *names]:
            known = [name for name in names if name in _descriptions(level)]
            return encode_reply(_docs(known, level), protocol)
        case _:
            raise CommandError(f"unknown subcommand '{printable(arguments[1])}'. Try COMMAND HELP.")


# Encoded once, because a client can request all of them with a few bytes.


@functools.cache
def _descriptions(level: int) -> dict[bytes, bytes]:
    """Returns the descriptions by name. They are the same in both versions of the protocol."""
    return {
        name: encode_reply(_description(command), 2) for name, command in commands_at(level).items()
    }


@functools.cache
def _all_docs(level: int, protocol: RespVersion) -> bytes:
    return encode_reply(_docs(list(_descriptions(level)), level), protocol)


def _description(command: Command) -> Reply:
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


def _docs(names: list[bytes], level: int) -> Reply:
    docs: dict[str, Reply] = {}
    commands = commands_at(level)
    for name in names:
        command = commands[name]
        doc: dict[str, Reply] = {"summary": command.summary, "group": command.group}
        if command.syntax.arguments:
            doc["arguments"] = [_argument(argument) for argument in command.syntax.arguments]
        docs[command.name] = doc
    return docs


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
