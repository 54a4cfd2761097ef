"""Subcommands that a table defines."""

from collections.abc import Callable

from quorate.kv.errors import CommandError
from quorate.kv.table.context import Context
from quorate.kv.table.definition import Run
from quorate.kv.table.help import help_on
from quorate.kv.table.shebang import shown
from quorate.kv.table.syntax import Syntax
from quorate.protocol.replies import Reply


class Subcommands:
    """Those of one command, which is named in capitals. `HELP` is one of them."""

    def __init__(self, command: str) -> None:
        self._command = command
        self._help: dict[str, str] = {}
        self._runs: dict[bytes, tuple[Syntax, Run]] = {
            b"HELP": (Syntax("HELP"), lambda _: help_on(command, self._help))
        }

    def define(self, text: str, sentence: str) -> Callable[[Run], Run]:
        """Returns a decorator for a function that gets the arguments behind the subcommand."""

        def add(run: Run) -> Run:
            self._runs[text.split(maxsplit=1)[0].encode()] = Syntax(text), run
            self._help[text] = sentence
            return run

        return add

    def execute(self, context: Context, arguments: tuple[bytes, ...]) -> Reply:
        """Runs the subcommand that the first word names."""
        found = self._runs.get(arguments[0].upper())
        if found is None:
            raise CommandError(
                f"unknown subcommand '{shown(arguments[0])}'. Try {self._command} HELP."
            )
        syntax, run = found
        try:
            syntax.check_length([*arguments])
        except CommandError:
            name = f"{self._command.lower()}|{syntax.name}"
            raise CommandError(f"wrong number of arguments for '{name}' command") from None
        return run(context, *arguments[1:])
