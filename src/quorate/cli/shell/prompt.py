"""The prompt of `quorate shell`: its history, help, and the completion of commands and keys.

The history is kept in memory only, because it may hold data. Lines that may hold a password are
left out of it. Help and commands come from the node's `COMMAND DOCS`, and keys from a scan of
limited length.
"""

import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import Any, cast

import msgspec

from quorate.cli.shell.session import ShellConnection
from quorate.cli.shell.text import ShellReply, as_word, escape
from quorate.protocol.replies import SimpleString
from quorate.runtime.clock import monotonic_us
from quorate.wire.errors import ProtocolError

Complete = Callable[[Sequence[str], str], list[str]]
"""Returns the completions of a word, given the preceding words and its first characters."""

_may_hold_password = re.compile(
    r"\W*(AUTH|HELLO\b.*\bAUTH|ACL\W+SETUSER|CONFIG\b.*\bREQUIREPASS)\b", re.IGNORECASE
).match

_words = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|\S)+""").findall

_OWN_COMMANDS = {
    "CLEAR": "Clears the screen.",
    "EXIT": "Exits the shell, as Ctrl-D does.",
    "HELP": "Lists the commands, or shows the arguments of the ones named.",
    "STATUS": "Shows the state of the nodes, as `quorate status` does.",
}

MAX_KEYS = 100
"""The maximum number of keys offered as completions."""
MAX_SCAN_US = 300_000
"""Key completion sends no further `SCAN` after this much time."""
_KEYS_PER_PART = b"1000"


def line_editor(complete: Complete) -> Callable[[str], str]:
    """Returns a function like `input`, with history and completion if Python has readline."""
    sys.stdin.reconfigure(errors="surrogateescape")  # type: ignore[union-attr]  # a terminal
    try:
        import readline  # noqa: PLC0415 - some builds of Python lack it
    except ImportError:
        return input
    found: list[str] = []

    def next_candidate(word: str, position: int) -> str | None:
        """Returns one completion. readline calls this with 0, 1, ... until it returns None."""
        if position == 0:
            before = readline.get_line_buffer()[: readline.get_begidx()]
            found[:] = complete(_words(before), word)
            if len(found) == 1:
                found[0] += " "
        return found[position] if position < len(found) else None

    def read_line(prompt: str) -> str:
        line = input(prompt)
        last = readline.get_history_item(readline.get_current_history_length())
        if line and line != last and not _may_hold_password(line):
            readline.add_history(line)
        return line

    readline.set_auto_history(False)
    readline.set_completer(next_candidate)
    readline.set_completer_delims(" ")
    is_libedit = "libedit" in (readline.__doc__ or "")  # as on macOS
    readline.parse_and_bind("bind ^I rl_complete" if is_libedit else "tab: complete")
    return read_line


# ---------------------------------------------------------------------- commands


class _Argument(msgspec.Struct):
    """An argument as `COMMAND DOCS` describes it."""

    name: str
    type: str
    token: str = ""
    flags: list[str] = []
    arguments: list[_Argument] = []


class _Command(msgspec.Struct):
    summary: str = ""
    group: str = ""
    arguments: list[_Argument] = []


class Help:
    """Help and completion from a `COMMAND DOCS` reply. Raises `ProtocolError` if malformed."""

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
        """Returns the completions of `word`, the partly typed last word of a line."""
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


# ---------------------------------------------------------------------- keys


def complete_key(connection: ShellConnection, word: str) -> list[str]:
    """Returns the keys that begin with what was typed, in the form in which they can be typed.

    If the scan was cut short, `word` itself is among them. The editor then lists the keys, but
    inserts nothing: the key that is meant may not have been found.

    Raises:
        OSError: the connection has failed.
        ProtocolError: a reply is malformed.
    """
    is_quoted = word.startswith('"')
    certain = word[1:].partition("\\")[0].removesuffix('"') if is_quoted else word
    pattern = re.sub(rb"[\\*?\[]", rb"\\\g<0>", os.fsencode(certain)) + b"*"
    keys, is_complete = _scan(connection, pattern)
    words = sorted({as_word(key, is_quoted=is_quoted) for key in keys})
    if is_quoted:
        words = [each for each in words if each.startswith(word)]
    if words and not (is_complete and len(words) <= MAX_KEYS):
        return [word, *words[:MAX_KEYS]]
    return words


def _scan(connection: ShellConnection, pattern: bytes) -> tuple[list[bytes], bool]:
    """Returns matching keys, and whether the scan was complete."""
    deadline = monotonic_us() + MAX_SCAN_US
    keys: list[bytes] = []
    cursor = b"0"
    while len(keys) <= MAX_KEYS and monotonic_us() < deadline:
        reply = connection.call(b"SCAN", cursor, b"MATCH", pattern, b"COUNT", _KEYS_PER_PART)
        if not isinstance(reply, list):  # the user may not scan, or the node has no majority
            break
        cursor, found = cast("tuple[bytes, list[bytes]]", reply)
        keys += found
        if cursor == b"0":
            return keys, True
    return keys, False
