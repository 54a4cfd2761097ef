"""Generates the command line reference from click's definitions.

The page avoids repetition. If a command has a guide, only the first paragraph of its help is shown.
An option that all subcommands of a group share is listed once, under the group.
"""

import inspect
import re
from pathlib import Path

import click
from scripts.reference import REFERENCE, after_written_part

from quorate.cli.command_table import GROUPS
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import variables_of
from quorate.cli.main import cli

GUIDES = {
    "serve": "operate/deploy/nodes.md",
    "up": "start.md#a-cluster-on-one-machine",
    "proxy": "develop/proxy.md",
    "torture": "internals/testing.md",
    "lab": "internals/testing.md",
    "swarm": "internals/testing.md",
    "explain": "operate/members.md#what-is-wrong",
    "acknowledge": "operate/archive.md#when-objects-disappear",
    "member": "operate/members.md",
    "member add": "operate/members.md#a-node-joins",
    "member remove": "operate/members.md#a-node-leaves",
    "member rejoin": "operate/members.md#a-node-has-lost-its-data",
    "member set-address": "operate/members.md#a-node-moves",
    "member heal": "operate/repair.md#healing",
    "member raise-level": "operate/upgrade.md",
    "upgrade": "operate/upgrade.md#the-check",
    "date": "concepts/time.md#a-wrong-time",
    "cert": "operate/security/tls.md",
    "compare": "operate/repair.md#replicas-that-differ",
    "backup": "operate/backup.md#take-a-backup",
    "recover": "operate/repair.md#disaster-recovery",
    "restore": "operate/backup.md#restore",
    "verify": "operate/backup.md#verify",
    "export": "operate/export.md",
    "import": "operate/migrate.md",
    "bench": "operate/deploy/sizing.md#measuring-your-cluster",
    "check": "internals/testing.md#history-checker",
    "lock": "develop/locks.md#running-a-command-under-a-lock",
    "watch": "develop/changes.md#watching-changes",
}
OWN_TESTS = ("torture", "swarm", "lab")
"""These commands are for contributors, so their options are listed only in `--help`."""
CONNECTING = click.command("any")(cluster_options(lambda: None))
_NAME = re.compile(
    r"`[^`]*`|(?<![\w-])--[a-z](?:[a-z-]*[a-z])?|QUORATE_\w*|(?:rediss?|s3)://[\w:/]*"
)
_DEFAULT_IN_HELP = re.compile(r"\s*\[default: (.+)\]$")


def markdown(help_text: str) -> str:
    """Formats options, environment variables and addresses as inline code."""
    return _NAME.sub(lambda name: f"`{name[0].strip('`')}`", help_text)


def subcommands(group: click.Command) -> dict[str, click.Command]:
    if not isinstance(group, click.Group):
        return {}
    context = click.Context(group)
    names = group.list_commands(context)
    return {name: command for name in names if (command := group.get_command(context, name))}


def default_of(option: click.Option) -> str:
    if option.required:
        return "required"
    if stated := _DEFAULT_IN_HELP.search(option.help or ""):  # the command applies this default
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


def option_lines(command: click.Command) -> list[str]:
    """Returns a Markdown list item for each option that `--help` shows."""
    lines = []
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            record = option.get_help_record(click.Context(command))
            assert record is not None
            usage = record[0].replace("WHOLE NUMBER", "N")
            notes = [default_of(option), *(f"`{name}`" for name in variables_of(option))]
            brackets = f" ({', '.join(filter(None, notes))})" if any(notes) else ""
            meaning = markdown(_DEFAULT_IN_HELP.sub("", option.help or "")) + range_of(option)
            lines.append(f"- `{usage}`{brackets}: {meaning}")
    return lines


def section(name: str, command: click.Command, listed: list[str]) -> str:
    """Describes a command and its subcommands, without the options that are `listed` above."""
    children = subcommands(command)
    first, *others = map(option_lines, children.values() or [command])
    options = [
        line for line in first if line not in listed and all(line in each for each in others)
    ]
    usage = " ".join(command.collect_usage_pieces(click.Context(command)))
    if not children and set(option_lines(CONNECTING)) <= set(first):
        usage = f"[CONNECTION] {usage}"
    text = markdown(inspect.cleandoc(command.help or ""))
    if name in GUIDES:
        text = text.partition("\n\n")[0] + f" See [the guide](../{GUIDES[name]})."
    parts = (
        f"{'####' if ' ' in name else '###'} {name}",
        f"`quorate {name} {usage}`",
        text,
        "All subcommands take:" if children and options else "",
        "`--help` lists its options." if name in OWN_TESTS else "\n".join(options),
    )
    return "".join(f"\n{part}\n" for part in parts if part) + "".join(
        section(f"{name} {word}", child, listed + options) for word, child in children.items()
    )


def pages() -> dict[Path, str]:
    commands, connecting = subcommands(cli), option_lines(CONNECTING)
    text = "\n" + "".join(f"{line}\n" for line in connecting)
    for heading, group in GROUPS.items():
        text += f"\n## {heading}\n"
        text += "".join(section(name, commands[name], connecting) for name in group)
    return after_written_part(REFERENCE / "cli.md", "the commands' help texts", text)
