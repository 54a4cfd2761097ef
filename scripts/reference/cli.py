"""The reference of the command line, from click's definitions."""

import inspect
import re
from collections.abc import Iterator
from pathlib import Path

import click
from scripts.reference import REFERENCE, after_written_part

from quorate.cli.command_table import GROUPS
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import variables_of
from quorate.cli.main import cli

GUIDES = {
    "serve": "operate/deploy/nodes.md",
    "up": "operate/deploy/local.md",
    "torture": "internals/testing.md",
    "lab": "internals/testing.md",
    "swarm": "internals/testing.md",
    "explain": "operate/members.md#what-is-wrong",
    "acknowledge": "operate/archive.md#when-objects-disappear",
    "member": "operate/members.md",
    "member heal": "operate/replicas.md#healing",
    "member raise-level": "operate/upgrade.md",
    "upgrade": "operate/upgrade.md#the-check",
    "date": "operate/date.md",
    "cert": "operate/security/tls.md",
    "compare": "operate/replicas.md",
    "backup": "operate/backup.md#take-a-backup",
    "recover": "operate/disaster.md",
    "restore": "operate/backup.md#restore",
    "verify": "operate/backup.md#verify",
    "export": "operate/export.md",
    "import": "operate/import.md",
    "bench": "operate/deploy/bench.md",
    "check": "checker.md",
    "lock": "develop/shell-scripts.md#running-a-command-under-a-lock",
    "watch": "develop/shell-scripts.md#watching-changes",
}
CONNECTION_OPTIONS = click.command("any")(cluster_options(lambda: None)).params
_NAME = re.compile(
    r"`[^`]*`|(?<![\w-])--[a-z](?:[a-z-]*[a-z])?|QUORATE_\w*|(?:rediss?|s3)://[\w:/]*"
)
_DEFAULT_IN_HELP = re.compile(r"\s*\[default: (.+)\]$")


def markdown(help_text: str) -> str:
    """Sets options, variables and addresses as code."""
    return _NAME.sub(lambda name: f"`{name[0].strip('`')}`", help_text)


def subcommands(group: click.Command, prefix: str = "") -> Iterator[tuple[str, click.Command]]:
    """Yields all commands below a group with their names, such as `member add`."""
    if isinstance(group, click.Group):
        context = click.Context(group)
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            assert command is not None
            yield prefix + name, command
            yield from subcommands(command, f"{prefix}{name} ")


def default_of(option: click.Option) -> str:
    if option.required:
        return "required"
    if stated := _DEFAULT_IN_HELP.search(option.help or ""):  # the command applies it itself
        return stated[1]
    match option.default:
        case bool(is_on):
            return "on" if is_on else ""
        case int(number) | float(number):
            return f"{number:,}".removesuffix(".0")
        case str(text):
            return f"`{text}`"
    return ""


def range_of(option: click.Option) -> str:
    lowest, highest = getattr(option.type, "min", None), getattr(option.type, "max", None)
    if lowest is None or highest is None:
        return ""
    if getattr(option.type, "min_open", False):
        return f" At most {highest:,}."
    return f" From {lowest:,} to {highest:,}."


def option_table(options: list[click.Parameter], context: click.Context) -> str:
    rows = []
    for option in options:
        assert isinstance(option, click.Option)
        record = option.get_help_record(context)
        assert record is not None
        usage = record[0].replace("WHOLE NUMBER", "N")
        names = "<br>".join(f"`{name}`" for name in (usage, *variables_of(option)))
        meaning = markdown(_DEFAULT_IN_HELP.sub("", option.help or "")) + range_of(option)
        cells = (names, default_of(option), meaning)
        rows.append("| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n")
    return "| option | default | meaning |\n|---|---|---|\n" + "".join(rows) if rows else ""


def section(name: str, command: click.Command) -> str:
    context = click.Context(command)
    options = [each for each in command.params if isinstance(each, click.Option)]
    shared = {each.name for each in CONNECTION_OPTIONS}
    notes = []
    if shared <= {each.name for each in options}:
        options = [each for each in options if each.name not in shared]
        notes.append("Takes the [connection options](#connecting).")
    if name in GUIDES:
        notes.append(f"See [the guide](../{GUIDES[name]}).")
    parts = (
        f"{'###' if ' ' in name else '##'} {name}",
        f"```text\nquorate {name} {' '.join(command.collect_usage_pieces(context))}\n```",
        markdown(inspect.cleandoc(command.help or "")),
        " ".join(notes),
        option_table(list(options), context).rstrip(),
    )
    return "".join(f"\n{part}\n" for part in parts if part)


def pages() -> dict[Path, str]:
    commands = dict(subcommands(cli))
    contents = "".join(
        f"\n| {heading} | |\n|---|---|\n"
        + "".join(f"| [`{n}`](#{n}) | {markdown(each.summary)} |\n" for n, each in group.items())
        for heading, group in GROUPS.items()
    )
    text = (
        f"\n{option_table(CONNECTION_OPTIONS, click.Context(cli))}"
        f"\n## All commands\n{contents}"
        + "".join(section(name, command) for name, command in commands.items())
    )
    return after_written_part(REFERENCE / "cli.md", "the commands' help texts", text)
