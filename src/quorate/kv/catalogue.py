"""All commands that the state machine executes, by name in capitals."""

from quorate.kv.data_commands import DATA_COMMANDS, DATA_FAMILIES
from quorate.kv.definition import Command
from quorate.kv.functions import FUNCTIONS
from quorate.kv.scripts import SCRIPTS

FAMILIES = (*DATA_FAMILIES, SCRIPTS, FUNCTIONS)
COMMANDS: dict[bytes, Command] = DATA_COMMANDS | SCRIPTS.commands | FUNCTIONS.commands
