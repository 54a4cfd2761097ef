"""The reference of the commands."""

from pathlib import Path

from scripts.reference import REFERENCE

from quorate.kv.catalogue import FAMILIES
from quorate.kv.table.definition import Command, Family

INTRODUCTION = """\
# Commands on data

These commands read and change the data of the cluster. They are those of Redis, with its replies
and errors. [Client protocol](protocol.md) has the others, transactions, and what holds for all of
them.

<!-- `make reference` writes this page from the definitions. -->

A cluster that began with an earlier release lacks the commands marked with a later *level* until
you [raise its level](../operate/upgrade.md). At level 1, `SET` has no options.
"""


def row(command: Command) -> str:
    """Returns the line of a command in its table."""
    syntax = command.syntax.text.replace("|", "\\|")
    mark = "" if command.level == 1 else f" *Level {command.level}.*"
    return f"| `{syntax}` | {command.summary}{mark} |"


def table(family: Family) -> str:
    """Returns the part of the page on a family."""
    rows = "\n".join(row(command) for _, command in sorted(family.commands.items()))
    return f"\n## {family.title}\n\n| command | what it does |\n|---|---|\n{rows}\n"


def pages() -> dict[Path, str]:
    return {REFERENCE / "commands.md": INTRODUCTION + "".join(map(table, FAMILIES))}
