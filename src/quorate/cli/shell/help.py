"""Help on commands and their completion in `quorate shell`, from the reply to `COMMAND DOCS`."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any

import msgspec

from quorate.cli.shell.connection import ShellReply
from quorate.cli.shell.text import escape
from quorate.protocol.replies import SimpleString
from quorate.wire.errors import ProtocolError

_OWN_COMMANDS = {
    "CLEAR": "Clears the screen.",
    "EXIT": "Ends the shell, as Ctrl-D does.",
    "HELP": "Lists the commands, or shows the arguments of the ones named.",
    "STATUS": "Shows the state of the nodes, as `quorate status` does.",
}


class _Argument(msgspec.Struct):
    """An argument as `COMMAND DOCS` describes it."""

    name: str
    type: str
    token: str = ""
    flags: list[str] = []
    arguments: list["_Argument"] = []


class _Command(msgspec.Struct):
    summary: str = ""
    group: str = ""
    arguments: list[_Argument] = []


class Help:
    """The descriptions of a node's commands.

    Args:
        docs: the reply to `COMMAND DOCS`.

    Raises:
        ProtocolError: the reply has another form.
    """

    def __init__(self, docs: ShellReply) -> None:
        try:
            described = msgspec.convert(_to_text(docs), dict[str, _Command])
        except msgspec.ValidationError as error:
            raise ProtocolError("it does not describe its commands") from error
        described |= {name: _Command(text, "shell") for name, text in _OWN_COMMANDS.items()}
        self._commands = {name.upper(): described[name] for name in sorted(described)}

    def overview(self) -> list[str]:
        """Returns lines with the names of all commands, by group."""
        names = sorted(self._commands, key=lambda name: (self._commands[name].group, name))
        groups = groupby(names, key=lambda name: self._commands[name].group)
        lines = [f"{group}: {', '.join(members)}" for group, members in groups]
        return [*lines, "`help COMMAND` shows the arguments of a command."]

    def describe(self, name: str) -> list[str] | None:
        """Returns lines with the syntax and the summary of a command, or None."""
        command = self._commands.get(name.upper())
        if command is None:
            return None
        return [" ".join((name.upper(), *map(_syntax, command.arguments))), command.summary]

    def complete(self, before: Sequence[str], word: str) -> list[str]:
        """Returns the completions of the last word of a line.

        Args:
            before: the words before it.
            word: its first characters.
        """
        candidates = list(self._commands)
        if before and before[0].upper() != "HELP":
            command = self._commands.get(before[0].upper(), _Command())
            candidates = list(dict.fromkeys(_tokens(command.arguments)))
        found = [each for each in candidates if each.startswith(word.upper())]
        return [each.lower() for each in found] if word.islower() else found

    def expects_key(self, before: Sequence[str]) -> bool:
        """Whether a key may follow these words."""
        command = self._commands.get(before[0].upper()) if before else None
        if command is None:
            return False
        typed = [word.upper() for word in before[1:]]
        return _is_key_at(command.arguments, len(typed)) or _follows_token(command.arguments, typed)


def _is_key_at(arguments: Sequence[_Argument], position: int) -> bool:
    """Whether the word at a position is a key, as far as the arguments have fixed places."""
    for argument in arguments:
        if argument.token or "optional" in argument.flags:
            return False
        parts = argument.arguments if argument.type == "block" else [argument]
        if position < len(parts) or "multiple" in argument.flags:
            return parts[position % len(parts)].type == "key"
        position -= len(parts)
    return False


def _follows_token(arguments: Sequence[_Argument], typed: Sequence[str]) -> bool:
    """Whether a key follows a token among the typed words, such as `STORE` or `STREAMS`."""
    for argument in arguments:
        if argument.token in typed:
            position = len(typed) - typed.index(argument.token) - 1
            bare = _Argument(argument.name, argument.type)
            if _is_key_at(argument.arguments or [bare], position):
                return True
        if _follows_token(argument.arguments, typed):
            return True
    return False


def _to_text(reply: ShellReply) -> Any:  # noqa: ANN401 - msgspec checks the types
    match reply:
        case bytes():
            return escape(reply)
        case SimpleString(text):
            return text
        case dict():
            return {_to_text(key): _to_text(value) for key, value in reply.items()}
        case list():
            return [_to_text(element) for element in reply]
        case _:
            return reply


def _syntax(argument: _Argument) -> str:
    """Returns an argument as the documentation of Redis writes it: `[EX seconds | PERSIST]`."""
    parts = list(map(_syntax, argument.arguments))
    match argument.type:
        case "pure-token":
            text = argument.token
        case "oneof":
            text = " | ".join(parts)
        case "block":
            text = " ".join(parts)
        case _:
            text = argument.name
    if argument.token and argument.type != "pure-token":
        text = f"{argument.token} {text}"
    is_optional = "optional" in argument.flags
    if "multiple" in argument.flags:
        text = f"{text} ..." if is_optional else f"{text} [{text} ...]"
    if is_optional:
        return f"[{text}]"
    return f"<{text}>" if argument.type == "oneof" else text


def _tokens(arguments: Sequence[_Argument]) -> Iterator[str]:
    for argument in arguments:
        if argument.token:
            yield argument.token
        yield from _tokens(argument.arguments)
