"""The reference of the commands: an index, a page for each group, and the table of levels."""

from collections.abc import Iterator
from pathlib import Path

from scripts.reference import REFERENCE, generated_note

from quorate.kv.table.definition import Definition
from quorate.node.commands.catalogue import COMMANDS
from quorate.node.traits import Trait

FOLDER = REFERENCE / "commands"
NOTE = generated_note("the definitions of the commands")

PAGES = {
    "generic": ("keys", "Keys"),
    "string": ("strings", "Strings"),
    "bitmap": ("bitmaps", "Bitmaps"),
    "list": ("lists", "Lists"),
    "hash": ("hashes", "Hashes"),
    "set": ("sets", "Sets"),
    "sorted-set": ("sorted-sets", "Sorted sets"),
    "stream": ("streams", "Streams"),
    "geo": ("geo", "Geo"),
    "hyperloglog": ("hyperloglog", "HyperLogLog"),
    "pubsub": ("messages", "Publish and subscribe"),
    "scripting": ("scripting", "Scripts and functions"),
    "transactions": ("transactions", "Transactions"),
    "connection": ("connection", "Connection"),
    "server": ("server", "Server"),
    "quorate": ("quorate", "Quorate's own commands"),
}
"""The name of the file and the title, by the group of the commands."""

INDEX = f"""\
# Commands

{NOTE}
Every node takes every command. Those of Redis have its replies and errors;
[Differences from Redis](../differences.md) lists the exceptions and the commands that are missing.
[Client protocol](../protocol.md) says what holds for all commands, and explains Quorate's own.

In the syntax, words in capitals are sent as they are, and what stands in brackets may be missing.
Redis's commands with subcommands, except `DEBUG`, also have `HELP`, and so has `QUORATE.FEED`.
A cluster that began with an earlier release [may lack some commands](levels.md).

| page | commands |
|---|---|
"""

LEVELS = f"""\
# Commands by feature level

{NOTE}
A new cluster has all commands. One that began with an earlier release gets those of later feature
levels when you [raise its level](../../operate/upgrade.md).

At level 1, `SET` has no options, transactions are refused, and there is only database 0.

| level | adds |
|---|---|
"""


def rows(command: Definition) -> Iterator[str]:
    """Yields the line of a command in its table, or one for each of its subcommands."""
    forms = [(command.syntax.text, command.summary)]
    if command.subcommands is not None:
        forms = [
            (f"{command.name.upper()} {form.syntax}".rstrip(), form.summary)
            for form in sorted(command.subcommands.forms, key=lambda form: form.name)
            if form.syntax != "HELP"
        ]
    for syntax, summary in forms:
        cells = f"`{syntax}`", summary.replace("<", "&lt;")
        yield "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n"


def commands_of(group: str) -> list[Definition]:
    return [command for _, command in sorted(COMMANDS.items()) if command.group == group]


def page(group: str, title: str) -> str:
    commands = commands_of(group)
    text = f"# {title}\n\n{NOTE}\n| command | what it does |\n|---|---|\n"
    text += "".join(row for command in commands for row in rows(command))
    if relayed := [command for command in commands if Trait.RELAYED in command.traits]:
        text += f"\n`QUORATE.ASK` relays {names(relayed)}.\n"
    return text


def names(commands: list[Definition]) -> str:
    return " ".join(sorted(f"`{command.name.upper()}`" for command in commands))


def index() -> str:
    text = INDEX
    for group, (file, title) in PAGES.items():
        text += f"| [{title}]({file}.md) | {names(commands_of(group))} |\n"
    return text


def levels() -> str:
    by_level: dict[int, list[Definition]] = {}
    for command in COMMANDS.values():
        by_level.setdefault(command.level, []).append(command)
    return LEVELS + "".join(
        f"| {level} | {names(commands)} |\n" for level, commands in sorted(by_level.items())
    )


def pages() -> dict[Path, str]:
    assert {command.group for command in COMMANDS.values()} == PAGES.keys()
    return {
        FOLDER / "index.md": index(),
        FOLDER / "levels.md": levels(),
        **{FOLDER / f"{file}.md": page(group, title) for group, (file, title) in PAGES.items()},
    }
