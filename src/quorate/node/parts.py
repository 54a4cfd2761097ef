"""Lists the components (*parts*) of a node with their commands, and builds the command tables.

A new feature needs one line in `PARTS`, usually at the end. `node.turn` explains what a part is.
A part that requests reads or writes in `submit` belongs ahead of `Admission`.
"""

from quorate.kv import catalogue
from quorate.node.admission.admission import Admission
from quorate.node.admission.condition import Condition
from quorate.node.admission.timeouts import Timeouts
from quorate.node.commands.client import CLIENTS
from quorate.node.commands.cluster import ADMINISTRATION, DISCOVERY
from quorate.node.commands.config import SETTINGS
from quorate.node.commands.connection import CONNECTION
from quorate.node.commands.info import INFORMATION, NodeDescription
from quorate.node.commands.introspection import INTROSPECTION
from quorate.node.commands.monitoring import MONITORING, MonitorWatch
from quorate.node.commands.server import DEBUGGING, SERVER
from quorate.node.commands.sessions import SESSIONS, STATELESS_TRANSACTIONS
from quorate.node.commands.transactions import TRANSACTIONS
from quorate.node.connection_table import ConnectionTable, WaitList
from quorate.node.definitions.node_command import NodeFamily
from quorate.node.definitions.parser import CommandTable
from quorate.node.dispatcher import Dispatcher
from quorate.node.features.backups import BACKUPS, Backups
from quorate.node.features.blocking.clients import BlockedClients
from quorate.node.features.blocking.commands import BLOCKING
from quorate.node.features.local_calls import LocalCalls
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.features.logins.commands import LOGIN, USERS
from quorate.node.features.logins.logins import Logins
from quorate.node.features.maxmemory import CacheUpkeep, DefaultLimit
from quorate.node.features.pubsub.broker import Broker
from quorate.node.features.pubsub.commands import RESUMING, SUBSCRIPTIONS
from quorate.node.features.redis_cluster.commands import REDIS_CLUSTER
from quorate.node.features.redis_cluster.shard import SingleShard
from quorate.node.features.sentinel.commands import SENTINELS
from quorate.node.features.sentinel.master import SentinelMaster
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.gateway import OpenConnections
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.reads import ReadQueue
from quorate.node.in_flight.relayed import Relays
from quorate.node.monitoring.measuring import Measuring
from quorate.node.responder import Responder, SettledReplies
from quorate.node.turn import NodePart, TicketTable, TimerHeap
from quorate.node.upkeep.cluster import ClientLevel, ClusterUpkeep, VersionUpkeep
from quorate.node.upkeep.handover import Handover
from quorate.node.upkeep.preferred_leader import PreferredLeader
from quorate.node.upkeep.rulings import Rulings
from quorate.node.upkeep.serving import Serving, ServingWatch, Shedding

PARTS: dict[type[NodePart], list[NodeFamily]] = {
    # Work left over from the previous turn.
    ConnectionTable: [CONNECTION, CLIENTS],
    NodeDescription: [INFORMATION],
    ReadQueue: [],
    TicketTable: [],
    # The node's role in its cluster. `Serving` decides what it can do for clients in this pass.
    ClusterUpkeep: [DISCOVERY, ADMINISTRATION],
    Handover: [],
    ServingWatch: [],
    ClientLevel: [],
    DefaultLimit: [],
    CacheUpkeep: [],
    VersionUpkeep: [],
    PreferredLeader: [],
    Serving: [],
    SentinelMaster: [SENTINELS],
    SingleShard: [REDIS_CLUSTER],
    Logins: [LOGIN, USERS],
    Authorizer: [],
    # These parts end waits and complete requests.
    TimerHeap: [],
    Timeouts: [],
    SettledReplies: [],
    # Clients that wait for what others write. These parts forget a client before `WaitList` does.
    BlockedClients: [BLOCKING],  # after the kills, so that no element goes to a killed client
    Broker: [SUBSCRIPTIONS, RESUMING],
    MonitorWatch: [MONITORING],
    Trackers: [],
    WaitList: [],
    # Requests are read, answered and submitted.
    OpenConnections: [],
    Dispatcher: [TRANSACTIONS, SERVER, SETTINGS, INTROSPECTION, DEBUGGING],
    Responder: [],
    Relays: [],
    Condition: [],
    Admission: [],
    InFlight: [SESSIONS, STATELESS_TRANSACTIONS],  # after all parts that add to its batch
    LocalCalls: [],
    Shedding: [],
    Measuring: [],
    Backups: [BACKUPS],
    Rulings: [],
}
"""Each phase of a turn calls the parts in this order."""

_FAMILIES = [family for families in PARTS.values() for family in families]
COMMAND_TABLE = CommandTable(
    [
        *(command for family in _FAMILIES for command in family.commands.values()),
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
"""The commands on an embedded node's port, which is only for operators.

None of them writes through the log, so nothing from the port can reach the application's state
machine.
"""
