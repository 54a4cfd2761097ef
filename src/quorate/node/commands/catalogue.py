"""All commands of the client protocol: those of the node, and those on the data."""

from quorate.kv import catalogue
from quorate.node.commands.acl import USERS
from quorate.node.commands.administration import ADMINISTRATION
from quorate.node.commands.backup import BACKUPS
from quorate.node.commands.blocking import BLOCKING
from quorate.node.commands.client import CLIENTS
from quorate.node.commands.cluster import DISCOVERY
from quorate.node.commands.command import INTROSPECTION
from quorate.node.commands.config import SETTINGS
from quorate.node.commands.connection import CONNECTION
from quorate.node.commands.debug import DEBUGGING
from quorate.node.commands.info import INFORMATION
from quorate.node.commands.login import LOGIN
from quorate.node.commands.monitoring import MONITORING
from quorate.node.commands.sentinel import SENTINELS
from quorate.node.commands.server import SERVER
from quorate.node.commands.sessions import SESSIONS
from quorate.node.commands.stateless_transactions import STATELESS_TRANSACTIONS
from quorate.node.commands.subscriptions import SUBSCRIPTIONS
from quorate.node.commands.transactions import TRANSACTIONS
from quorate.node.parsing.table import CommandTable

NODE_FAMILIES = (
    SUBSCRIPTIONS,
    TRANSACTIONS,
    CONNECTION,
    LOGIN,
    CLIENTS,
    SERVER,
    INFORMATION,
    SETTINGS,
    USERS,
    MONITORING,
    INTROSPECTION,
    SENTINELS,
    DEBUGGING,
    SESSIONS,
    STATELESS_TRANSACTIONS,
    BLOCKING,
    DISCOVERY,
    ADMINISTRATION,
    BACKUPS,
)
COMMAND_TABLE = CommandTable(
    [
        *(command for family in NODE_FAMILIES for command in family.commands.values()),
        *catalogue.COMMANDS.values(),
    ]
)
COMMANDS = COMMAND_TABLE.commands
"""The definitions of the latest feature level, by name in capitals."""
