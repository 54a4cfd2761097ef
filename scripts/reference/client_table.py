"""The table from which clients learn how to send each command, without loading the commands."""

import textwrap
from pathlib import Path

from scripts.reference import ROOT

from quorate.kv.table.definition import Command, Definition
from quorate.node.commands.sessions import fits_batch
from quorate.node.parts import COMMANDS

HEADER = '''\
"""The names of the commands by kind, for clients, which do not load the definitions.

A command that is neither a read nor a node command counts as a write.
`make reference` writes this from the definitions of the commands.
"""
'''
KINDS = {
    "FAST_READS": "They read data, and are fast enough for a batch.",
    "SLOW_READS": "They read data, and would delay all nodes in a batch.",
    "NODE_COMMANDS": "They are about a connection, a node or the cluster.",
}


def kind_of(command: Definition) -> str | None:
    """Returns the name of the set that has the command; None for a write."""
    is_on_data = isinstance(command, Command)
    if fits_batch(command):
        return "FAST_READS" if is_on_data and not command.is_write else None
    return "SLOW_READS" if is_on_data else "NODE_COMMANDS"


def constant(title: str, names: list[bytes], meaning: str) -> str:
    """Returns the source of one set."""
    words = textwrap.indent(textwrap.fill(b" ".join(sorted(names)).decode(), 96), "    ")
    return f'\n{title} = frozenset(\n    b"""\n{words}\n    """.split()\n)\n"""{meaning}"""\n'


def pages() -> dict[Path, str]:
    parts = [
        constant(kind, [name for name, each in COMMANDS.items() if kind_of(each) == kind], meaning)
        for kind, meaning in KINDS.items()
    ]
    scripting = [name for name, command in COMMANDS.items() if command.is_scripting]
    parts.append(constant("SCRIPTING", scripting, "They use Lua, to read or to write."))
    return {ROOT / "src/quorate/protocol/command_kinds.py": HEADER + "".join(parts)}
