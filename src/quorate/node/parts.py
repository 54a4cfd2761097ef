"""The list of a node's parts with their commands, and the tables of all commands.

A new feature needs one line in `PARTS`, usually at the end. `node.turn` explains what a part is.
"""

from quorate.kv import catalogue
from quorate.node.auth.logins import Logins
from quorate.node.authorizer import Authorizer
from quorate.node.backups import Backups
from quorate.node.blocking.clients import BlockedClients
from quorate.node.cache_upkeep import CacheUpkeep
from quorate.node.cluster_upkeep import ClientLevel, ClusterUpkeep, VersionUpkeep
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
from quorate.node.commands.server.info import INFORMATION, NodeDescription
from quorate.node.commands.server.monitoring import MONITORING, MonitorWatch
from quorate.node.commands.server.sentinel import SENTINELS
from quorate.node.commands.sessions.blocking import BLOCKING
from quorate.node.commands.sessions.numbered import SESSIONS
from quorate.node.commands.sessions.stateless_transactions import STATELESS_TRANSACTIONS
from quorate.node.connection_table import ConnectionTable, WaitList
from quorate.node.default_limit import DefaultLimit
from quorate.node.dispatcher import Dispatcher
from quorate.node.gateway import OpenConnections
from quorate.node.local.calls import LocalCalls
from quorate.node.messages.broker import Broker
from quorate.node.monitoring.measuring import Measuring
from quorate.node.parsing.definition import NodeFamily
from quorate.node.parsing.table import CommandTable
from quorate.node.requests.pending import PendingRequests
from quorate.node.requests.read_queue import ReadQueue
from quorate.node.requests.relayed import Relays
from quorate.node.requests.timeouts import Timeouts
from quorate.node.responder import Responder, SettledReplies
from quorate.node.serving.shedding import Shedding
from quorate.node.serving.watch import Serving, ServingWatch
from quorate.node.tracking.trackers import Trackers
from quorate.node.turn import NodePart, TicketTable, TimerHeap

PARTS: dict[type[NodePart], list[NodeFamily]] = {
    # What the last turn has left.
    ConnectionTable: [TRANSACTIONS, CONNECTION, LOGIN, CLIENTS],
    NodeDescription: [SERVER, INFORMATION, SETTINGS],
    ReadQueue: [],
    TicketTable: [],
    # The node in its cluster. `Serving` concludes what it can do for clients in this pass.
    ClusterUpkeep: [DISCOVERY, ADMINISTRATION],
    ServingWatch: [],
    ClientLevel: [],
    DefaultLimit: [],
    CacheUpkeep: [],
    VersionUpkeep: [],
    Serving: [],
    Logins: [USERS],
    Authorizer: [],
    # Waits and requests end.
    TimerHeap: [],
    Timeouts: [],
    SettledReplies: [],
    # Clients that wait for what others write. These parts forget a client before `WaitList` does.
    BlockedClients: [BLOCKING],  # after the kills, so that no element goes to a killed client
    Broker: [SUBSCRIPTIONS],
    MonitorWatch: [MONITORING],
    Trackers: [],
    WaitList: [],
    # Requests are read, answered and submitted.
    OpenConnections: [],
    Dispatcher: [INTROSPECTION, SENTINELS, DEBUGGING],
    Responder: [],
    Relays: [],
    PendingRequests: [SESSIONS, STATELESS_TRANSACTIONS],  # after all parts that add to its batch
    LocalCalls: [],
    Shedding: [],
    Measuring: [],
    Backups: [BACKUPS],
}
"""Each step of a turn calls the parts in this order."""

NODE_FAMILIES = [family for families in PARTS.values() for family in families]
COMMAND_TABLE = CommandTable(
    [
        *(command for family in NODE_FAMILIES for command in family.commands.values()),
        *catalogue.COMMANDS.values(),
    ]
)
COMMANDS = COMMAND_TABLE.commands
"""The definitions of the latest feature level, by name in capitals."""

OPERATOR_TABLE = CommandTable(
    [
        CONNECTION.commands[b"PING"],
        CONNECTION.commands[b"QUIT"],
        *(
            command
            for family in (LOGIN, DISCOVERY, ADMINISTRATION, BACKUPS)
            for command in family.commands.values()
        ),
    ],
    refusal="this node is embedded in a program and has no keys. Its port serves only operators: "
    "`quorate status`, `explain`, `member`, `compare`, `snapshot` and `backup`",
)
"""The commands on the port of an embedded node, which is only for operators.

None of them writes through the log, so nothing from the port can reach the program's machine.
"""
