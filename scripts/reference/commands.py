"""Generates the command reference in `docs/reference/commands/`.

Commands that work as in Redis share one page, which shows only their syntax. Server commands, which
often differ from Redis, and Quorate's own commands get separate pages that include summaries.
"""

from collections.abc import Iterator
from pathlib import Path

from scripts.reference import REFERENCE, generated_note

from quorate.kv.definitions.definition import Definition
from quorate.node.calls.traits import Trait
from quorate.node.parts import COMMANDS

FOLDER = REFERENCE / "commands"
NOTE = generated_note("the definitions of the commands")

AS_IN_REDIS = {
    "generic": "Keys",
    "string": "Strings",
    "bitmap": "Bitmaps",
    "list": "Lists",
    "hash": "Hashes",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
    "geo": "Geo",
    "hyperloglog": "HyperLogLog",
    "pubsub": "Publish and subscribe",
    "scripting": "Scripts and functions",
    "transactions": "Transactions",
    "connection": "Connection",
}
"""The heading for each command group on the index page."""
DESCRIBED = {"server": "Server commands", "quorate": "Quorate's own commands"}
"""The page title for each command group that has its own page."""

INDEX = f"""\
# Commands

{NOTE}
Every node accepts these commands, with the same meaning, replies and errors as in Redis.
[Differences from Redis](../differences.md) lists the exceptions. In `quorate shell`, `help SET`
describes a command, and `XGROUP HELP` lists a command's subcommands.

[Server commands](server.md) and [Quorate's own commands](quorate.md) are on separate pages. An
upgraded cluster [may lack some commands](levels.md) until you raise its feature level.

Words in capitals are literal keywords, and parts in square brackets are optional.
"""

LEVELS = f"""\
# Commands by feature level

{NOTE}
A new cluster supports all commands. A cluster created with an earlier release gets the commands of
later feature levels when [its level is raised](../../operate/upgrade.md#when-the-level-is-raised).

Earlier levels also have [different limits and rules](../../operate/upgrade.md#feature-levels).

| level | adds |
|---|---|
"""


def group_of(command: Definition) -> str:
    return "quorate" if command.name.startswith("quorate.") else command.group


def commands_of(group: str) -> list[Definition]:
    return [command for _, command in sorted(COMMANDS.items()) if group_of(command) == group]


def forms(group: str) -> Iterator[tuple[str, str]]:
    """Yields the syntax and summary of each command, or of each of its subcommands."""
    for command in commands_of(group):
        if command.subcommands is None:
            yield command.syntax.text, command.summary
            continue
        for form in sorted(command.subcommands.forms, key=lambda form: form.name):
            if form.syntax != "HELP":
                yield f"{command.name.upper()} {form.syntax}".rstrip(), form.summary


def page(group: str, title: str) -> str:
    text = f"# {title}\n\n{NOTE}\n"
    for syntax, summary in forms(group):
        text += f"- `{syntax}`: {summary.replace('<', '&lt;')}\n"
    if relayed := [command for command in commands_of(group) if Trait.RELAYED in command.traits]:
        text += f"\n`QUORATE.ASK` relays {names(relayed)}.\n"
    return text


def names(commands: list[Definition]) -> str:
    return " ".join(sorted(f"`{command.name.upper()}`" for command in commands))


def index() -> str:
    text = INDEX
    for group, title in AS_IN_REDIS.items():
        lines = "".join(f"{syntax}\n" for syntax, _ in forms(group))
        text += f"\n## {title}\n\n```text\n{lines}```\n"
    return text


def levels() -> str:
    by_level: dict[int, list[Definition]] = {}
    for command in COMMANDS.values():
        by_level.setdefault(command.level, []).append(command)
    return LEVELS + "".join(
        f"| {level} | {names(commands)} |\n" for level, commands in sorted(by_level.items())
    )


def pages() -> dict[Path, str]:
    assert {command.group for command in COMMANDS.values()} == {*AS_IN_REDIS, *DESCRIBED}
    return {
        FOLDER / "index.md": index(),
        FOLDER / "levels.md": levels(),
        **{FOLDER / f"{group}.md": page(group, title) for group, title in DESCRIBED.items()},
    }
