"""Generates `protocol/command_kinds.py`, which tells clients how to send each command."""

import textwrap
from pathlib import Path

from scripts.reference import ROOT

from quorate.kv.definitions.definition import Command, Definition
from quorate.node.commands.sessions import fits_batch
from quorate.node.parts import COMMANDS

HEADER = '''\
"""Lists command names by kind, so that clients need not load the command definitions.

A command that is neither a read nor a node command counts as a write.
`make reference` writes this from the definitions of the commands.
"""
'''
KINDS = {
    "FAST_READS": "Read commands that are fast enough to be sent in a batch.",
    "SLOW_READS": "Read commands that would delay all nodes if they were sent in a batch.",
    "NODE_COMMANDS": "Commands that act on a connection, a node or the cluster.",
}


def kind_of(command: Definition) -> str | None:
    """Returns the name of the set that the command belongs to, or None for a write."""
    is_on_data = isinstance(command, Command)
    if fits_batch(command):
        return "FAST_READS" if is_on_data and not command.is_write else None
    return "SLOW_READS" if is_on_data else "NODE_COMMANDS"


def constant(title: str, names: list[bytes], meaning: str) -> str:
    """Returns the Python source that defines one set of command names."""
    words = textwrap.indent(textwrap.fill(b" ".join(sorted(names)).decode(), 96), "    ")
    return f'\n{title} = frozenset(\n    b"""\n{words}\n    """.split()\n)\n"""{meaning}"""\n'


def pages() -> dict[Path, str]:
    parts = [
        constant(kind, [name for name, each in COMMANDS.items() if kind_of(each) == kind], meaning)
        for kind, meaning in KINDS.items()
    ]
    scripting = [name for name, command in COMMANDS.items() if command.is_scripting]
    parts.append(constant("SCRIPTING", scripting, "Read and write commands that use Lua."))
    return {ROOT / "src/quorate/protocol/command_kinds.py": HEADER + "".join(parts)}
