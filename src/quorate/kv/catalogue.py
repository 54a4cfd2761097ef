"""All commands that the state machine executes, by upper-case name."""

from quorate.kv.commands.families import DATA_COMMANDS, DATA_FAMILIES
from quorate.kv.definitions.definition import Command
from quorate.kv.scripting.functions import FUNCTIONS
from quorate.kv.scripting.scripts import SCRIPTS

FAMILIES = (*DATA_FAMILIES, SCRIPTS, FUNCTIONS)
COMMANDS: dict[bytes, Command] = DATA_COMMANDS | SCRIPTS.commands | FUNCTIONS.commands
