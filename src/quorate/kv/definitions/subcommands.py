"""Defines and dispatches subcommands, such as `SCRIPT LOAD` or `CLIENT ID`.

Like a command, each subcommand has its own definition:

    _SCRIPT = Subcommands("SCRIPT", "scripting")

    @_SCRIPT.define("LOAD script", "Keep a script for EVALSHA, and return its SHA-1.")
    def load(context, source): ...

The parent command's function does any work common to all subcommands, and then calls `execute`.
"""

import re
from collections.abc import Callable, Sequence
from enum import Enum
from typing import Final, NamedTuple, Protocol

from quorate.kv.definitions.access import categories_of
from quorate.kv.errors import RefusedError, printable
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply, SimpleString

UNKNOWN: Final = "unknown subcommand '{given}'. Try {command} HELP."
WRONG_NUMBER: Final = "wrong number of arguments for '{name}' command"
SURPLUS: Final = (
    "unknown subcommand or wrong number of arguments for '{given}'. Try {command} HELP."
)
_LONGEST_NAME: Final = 32
_optional_part = re.compile(r"\[.*\]").sub


class _HasLevel(Protocol):
    @property
    def level(self) -> int: ...


class Subcommand(NamedTuple):
    """One form of a subcommand. A subcommand's forms differ in their number of arguments."""

    name: str
    """The name used in ACL rules, such as `client|id`."""
    syntax: str
    """The line that `HELP` shows; empty for the call without a subcommand."""
    summary: str
    categories: tuple[str, ...]
    traits: tuple[Enum, ...]
    """Traits in addition to those of the parent command."""
    is_listed: bool
    """Whether `HELP` shows it."""
    wrong_length: str
    """The error for a wrong number of arguments; empty if any number will do."""
    was_unknown: bool
    """Whether levels before `Since.CORRECTED_REPLIES` use `UNKNOWN` instead of `wrong_length`."""
    least_length: int
    """The minimum number of arguments, including the subcommand's name."""
    level: int
    """The feature level that introduced the subcommand, if later than the parent command's."""
    old_summary: str
    """The summary that `HELP` shows before `Since.PURGE_HELP`, if it differs from `summary`."""

    def takes(self, length: int) -> bool:
        """Whether a call may have this length. The function itself limits optional arguments."""
        if length == self.least_length or not self.wrong_length:
            return True
        return length > self.least_length and "[" in self.syntax


class Subcommands[ResultT]:
    """The subcommands of one command.

    Args:
        command: the command's name, in upper case.
        flags: the subcommands' default flags; see `access.categories_of`. If None, ACL rules cannot
            name individual subcommands.
        error: a message to use instead of both `UNKNOWN` and `WRONG_NUMBER`.
    """

    def __init__(self, command: str, flags: str | None, *, error: str = "") -> None:
        self.has_rules = flags is not None
        self.forms: list[Subcommand] = []
        """All forms of all subcommands, in the order of their definition."""
        self._command = command
        self._flags = flags or ""
        self._error = error
        self._runs: dict[bytes | None, list[tuple[Subcommand, Callable[..., ResultT | Reply]]]] = {}

    def define(
        self,
        syntax: str,
        summary: str,
        *traits: Enum,
        flags: str | None = None,
        is_listed: bool = True,
        wrong_length: str | None = None,
        was_unknown: bool = False,
        level: int = 1,
        old_summary: str = "",
    ) -> Callable[[Callable[..., ResultT | Reply]], Callable[..., ResultT | Reply]]:
        """Returns a decorator for a handler that takes the context and the remaining arguments."""
        name = syntax.partition(" ")[0]
        form = Subcommand(
            f"{self._command}|{name}".lower(),
            syntax,
            summary,
            categories_of(self._flags if flags is None else flags),
            traits,
            is_listed,
            (self._error or WRONG_NUMBER) if wrong_length is None else wrong_length,
            was_unknown,
            len(_optional_part("", syntax).split()),
            level,
            old_summary,
        )

        def add(run: Callable[..., ResultT | Reply]) -> Callable[..., ResultT | Reply]:
            self.forms.append(form)
            self._runs.setdefault(name.encode() or None, []).append((form, run))
            return run

        return add

    def define_help(
        self,
        *,
        flags: str | None = None,
        wrong_length: str | None = None,
        was_unknown: bool = False,
    ) -> None:
        """Defines `HELP`, with a reply in Redis's format. Call it after all other definitions."""
        self.define(
            "HELP",
            "Print this help.",
            flags=flags,
            wrong_length=wrong_length,
            was_unknown=was_unknown,
        )(self._help)

    def _help(self, context: _HasLevel, *_: bytes) -> Reply:
        lines = [f"{self._command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
        for form in self.forms:
            if form.is_listed and form.level <= context.level:
                old = form.old_summary if context.level < Since.PURGE_HELP else ""
                lines += [form.syntax or "(no subcommand)", f"    {old or form.summary}"]
        return [SimpleString(line) for line in lines]

    def find(self, given: bytes) -> Subcommand | None:
        """Returns the first form of the subcommand with this name."""
        found = self._runs.get(given[:_LONGEST_NAME].upper())
        return None if found is None else found[0][0]

    def rules(self) -> dict[str, tuple[str, ...]]:
        """Returns the categories by name. Subcommands with equal categories are adjacent."""
        forms = sorted(self.forms, key=lambda form: (form.syntax == "HELP", form.name))
        groups = [form.categories for form in forms if form.syntax]
        forms = [form for form in forms if form.syntax and self.has_rules]
        forms.sort(key=lambda form: (groups.index(form.categories), form.name))
        return {form.name: form.categories for form in forms}

    def unknown(self, given: bytes) -> RefusedError:
        """Returns the error for an argument that names no subcommand."""
        return self.refusal(self._error or UNKNOWN, given)

    def execute(self, context: _HasLevel, arguments: Sequence[bytes]) -> ResultT | Reply:
        """Runs the subcommand that the first argument names."""
        return self.resolve(arguments, context.level)(context, *arguments[1:])

    def resolve(self, arguments: Sequence[bytes], level: int) -> Callable[..., ResultT | Reply]:
        """Returns the handler for a call, or raises `RefusedError` if no subcommand matches."""
        forms = self._runs.get(arguments[0].upper() if arguments else None)
        if forms is None or forms[0][0].level > level:
            raise self.unknown(arguments[0])
        for form, run in forms:
            if form.takes(len(arguments)):
                return run
        is_unknown = form.was_unknown and level < Since.CORRECTED_REPLIES
        raise self.refusal(UNKNOWN if is_unknown else form.wrong_length, arguments[0])

    def refusal(self, text: str, given: bytes) -> RefusedError:
        """Builds an error from a template such as `SURPLUS` and the name that the client sent."""
        name = f"{self._command}|{printable(given)}".lower()
        return RefusedError(text.format(given=printable(given), command=self._command, name=name))
