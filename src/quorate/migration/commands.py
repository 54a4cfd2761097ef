"""Looks up the command names that a source reports in Quorate's own command table."""

from quorate.node.parts import COMMANDS
from quorate.wire.announcement import LEVELS


def has_command(name: str, level: int = LEVELS.highest) -> bool:
    """Whether a cluster at this feature level has a command such as `get` or `client|id`."""
    parent, _, child = name.upper().encode().partition(b"|")
    command = COMMANDS.get(parent)
    if command is None or command.level > level:
        return False
    if not child or command.subcommands is None:
        return True
    subcommand = command.subcommands.find(child)
    return subcommand is not None and subcommand.level <= level
