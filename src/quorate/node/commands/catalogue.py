"""All commands of the client protocol: those of the node, and those on the data."""

from quorate.kv import catalogue
from quorate.node.commands.cluster.administration import ADMINISTRATION
from quorate.node.commands.cluster.backup import BACKUPS
from quorate.node.commands.cluster.discovery import DISCOVERY
from quorate.node.commands.connection.basics import CONNECTION
from quorate.node.commands.connection.client import CLIENTS
from quorate.node.commands.connection.login import LOGIN
from quorate.node.commands.connection.subscriptions import SUBSCRIPTIONS
from quorate.node.commands.connection.transactions import TRANSACTIONS
from quorate.node.commands.server.acl import USERS
from quorate.node.commands.server.basics import SERVER
from quorate.node.commands.server.command import INTROSPECTION
from quorate.node.commands.server.config import SETTINGS
from quorate.node.commands.server.debug import DEBUGGING
from quorate.node.commands.server.info import INFORMATION
from quorate.node.commands.server.monitoring import MONITORING
from quorate.node.commands.server.sentinel import SENTINELS
from quorate.node.commands.sessions.blocking import BLOCKING
from quorate.node.commands.sessions.numbered import SESSIONS
from quorate.node.commands.sessions.stateless_transactions import STATELESS_TRANSACTIONS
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
