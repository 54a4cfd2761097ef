"""The commands for Redis Cluster clients: `CLUSTER`, `ASKING`, `READONLY` and `READWRITE`.

A node that cannot serve does not list any nodes, so clients ask another node. As in Redis, an IPv6
host is written without brackets. A host name is reported in place of the IP address, because TLS
certificates contain the name.
"""

from quorate.kv.commands.slots import SLOT_READS
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError, key_too_long, printable
from quorate.kv.reads import Query
from quorate.node.calls.requests import Read
from quorate.node.calls.traits import Trait
from quorate.node.definitions.node_command import CommandResult, NodeContext, NodeFamily
from quorate.node.features.redis_cluster.shard import ShardNode, SingleShard
from quorate.protocol.replies import OK, Reply
from quorate.protocol.slots import SLOTS, slot_of

REDIS_CLUSTER = NodeFamily("server")
_CLUSTER = Subcommands[Read]("CLUSTER", "")

DISABLED = "This instance has cluster support disabled"


def _check_enabled(context: NodeContext) -> None:
    if not context.node.settings.is_cluster_enabled:
        raise RefusedError(DISABLED)


@REDIS_CLUSTER.command("ASKING", "fast @connection", "Has no effect: no slot ever moves.")
@REDIS_CLUSTER.command(
    "READONLY", "loading stale fast @connection", "Has no effect: every node answers reads."
)
@REDIS_CLUSTER.command(
    "READWRITE", "loading stale fast @connection", "Has no effect: every node takes writes."
)
def without_effect(context: NodeContext) -> Reply:
    _check_enabled(context)
    return OK


@REDIS_CLUSTER.command(
    "CLUSTER subcommand [argument ...]",
    "loading stale",
    "Describes the cluster as a Redis Cluster with one shard.",
    subcommands=_CLUSTER,
)
def cluster(context: NodeContext, *arguments: bytes) -> CommandResult:
    run = _CLUSTER.resolve(arguments, context.level)
    _check_enabled(context)
    return run(context, *arguments[1:])


# ---------------------------------------------------------------------- nodes


def _nodes(context: NodeContext) -> list[ShardNode]:
    shard = context.part(SingleShard)
    if not shard.is_up:
        raise RefusedError("this node cannot serve now: ask another one", code="CLUSTERDOWN")
    return shard.nodes(context.now)


def _find(nodes: list[ShardNode], node_id: bytes) -> ShardNode:
    for node in nodes:
        if node.id.encode() == node_id:
            return node
    raise RefusedError(f"Unknown node {printable(node_id)}")


@_CLUSTER.define("INFO", "Return the state of the cluster. The epoch is Raft's term.")
def info(context: NodeContext) -> Reply:
    shard, term = context.part(SingleShard), context.node.replica.raft.current_term
    fields = {
        "state": "ok" if shard.is_up else "fail",
        "slots_assigned": SLOTS,
        "slots_ok": SLOTS if shard.is_up else 0,
        "slots_pfail": 0,
        "slots_fail": 0 if shard.is_up else SLOTS,
        "known_nodes": len(shard.nodes(context.now)),
        "size": 1,
        "current_epoch": term,
        "my_epoch": term,
        "stats_messages_sent": 0,
        "stats_messages_received": 0,
    }
    return "".join(f"cluster_{name}:{value}\r\n" for name, value in fields.items())


@_CLUSTER.define("SLOTS", "Return the range of all slots, with the nodes that are online.")
def slots(context: NodeContext) -> Reply:
    online: list[Reply] = [[*n.address, n.id, {}] for n in _nodes(context) if n.is_online]
    return [[0, SLOTS - 1, *online]]


@_CLUSTER.define("SHARDS", "Return the one shard, with its nodes and their health.")
def shards(context: NodeContext) -> Reply:
    nodes, offset = _nodes(context), context.node.replica.raft.commit_index
    ports = ["port"] if context.node.info.tls_mode == "off" else ["port", "tls-port"]
    described: list[Reply] = [
        {
            "id": node.id,
            **dict.fromkeys(ports, node.address.port),
            "ip": node.address.host,
            "endpoint": node.address.host,
            "role": "master" if node is nodes[0] else "replica",
            "replication-offset": offset if node.is_online else 0,  # its reads are current
            "health": "online" if node.is_online else "fail",
        }
        for node in nodes
    ]
    return [{"slots": [0, SLOTS - 1], "nodes": described}]


@_CLUSTER.define("NODES", "Return a line for each node.")
def nodes_(context: NodeContext) -> Reply:
    nodes = _nodes(context)
    return "".join(f"{_line(context, node, nodes[0])}\n" for node in nodes)


@_CLUSTER.define("SLAVES <node-id>", "An older name of REPLICAS.", flags="admin", is_listed=False)
@_CLUSTER.define("REPLICAS <node-id>", "Return the lines of the master's replicas.", flags="admin")
def replicas(context: NodeContext, node_id: bytes) -> Reply:
    nodes = _nodes(context)
    if _find(nodes, node_id) is not nodes[0]:
        raise RefusedError("The specified node is not a master")
    return [_line(context, node, nodes[0]) for node in nodes[1:]]


def _line(context: NodeContext, node: ShardNode, master: ShardNode) -> str:
    raft, (host, port) = context.node.replica.raft, node.address
    start = f"{node.id} {host}:{port}@{node.peer_port} {'myself,' * (node.member == raft.me)}"
    if node is master:
        return f"{start}master - 0 0 {raft.current_term} connected 0-{SLOTS - 1}"
    flags, link = ("slave", "connected") if node.is_online else ("slave,fail", "disconnected")
    return f"{start}{flags} {master.id} 0 0 {raft.current_term} {link}"


@_CLUSTER.define("MYID", "Return the id of this node.")
def my_id(context: NodeContext) -> Reply:
    return context.part(SingleShard).id_of(context.node.replica.raft.me)


@_CLUSTER.define("MYSHARDID", "Return the id of the shard.")
def my_shard_id(context: NodeContext) -> Reply:
    return context.part(SingleShard).id_of(0)


@_CLUSTER.define("LINKS", "Return an empty list: there is no cluster bus.")
def links(_: NodeContext) -> Reply:
    return []


@_CLUSTER.define(
    "COUNT-FAILURE-REPORTS <node-id>", "Return 0: nodes send no such reports.", flags="admin"
)
def count_failure_reports(context: NodeContext, node_id: bytes) -> Reply:
    _find(_nodes(context), node_id)
    return 0


# ---------------------------------------------------------------------- keys


@_CLUSTER.define("KEYSLOT <key>", "Return the slot of a key.")
def key_slot(context: NodeContext, key: bytes) -> Reply:
    if len(key) > (limit := context.parser.limits.max_key_bytes):
        raise key_too_long(limit)
    return slot_of(key)


@_CLUSTER.define(
    "COUNTKEYSINSLOT <slot>",
    "Return the number of keys in a slot. It reads all names, like KEYS.",
    Trait.NOT_IN_TRANSACTION,
)
def count_keys_in_slot(context: NodeContext, slot: bytes) -> Read:
    if not 0 <= parse_integer(slot) < SLOTS:
        raise RefusedError("Invalid slot")
    return _read(context, [b"SLOTSIZE", slot])


@_CLUSTER.define(
    "GETKEYSINSLOT <slot> <count>",
    "Return keys of a slot. It reads all names, like KEYS.",
    Trait.NOT_IN_TRANSACTION,
)
def get_keys_in_slot(context: NodeContext, slot: bytes, count: bytes) -> Read:
    if parse_integer(count) < 0 or not 0 <= parse_integer(slot) < SLOTS:
        raise RefusedError("Invalid slot or number of keys")
    return _read(context, [b"SLOTKEYS", slot, count])


def _read(context: NodeContext, call: list[bytes]) -> Read:
    database, limit = context.parser.database(context.state), context.parser.max_reply_bytes
    return Read(Query(SLOT_READS.commands[call[0]], call, database, limit), may_take_long=True)


# ---------------------------------------------------------------------- administration


def _define_refused(reason: str, *syntaxes: str) -> None:
    def refuse(context: NodeContext, *_: bytes) -> Reply:
        name = printable(context.arguments[1].upper())
        raise RefusedError(f"CLUSTER {name} is not supported: {reason}")

    for syntax in syntaxes:
        _CLUSTER.define(syntax, f"Refused: {reason}.", flags="admin", is_listed=False)(refuse)


_define_refused(
    "every node has all slots",
    "ADDSLOTS <slot> [<slot> ...]",
    "ADDSLOTSRANGE <first> <last> [<first> <last> ...]",
    "DELSLOTS <slot> [<slot> ...]",
    "DELSLOTSRANGE <first> <last> [<first> <last> ...]",
    "FLUSHSLOTS",
    "SETSLOT <slot> <state> [<node-id>]",
)
_define_refused("use `quorate member add`", "MEET <ip> <port> [<bus-port>]", "REPLICATE <node-id>")
_define_refused("use `quorate member remove`", "FORGET <node-id>", "RESET [HARD|SOFT]")
_define_refused("use `quorate member transfer`", "FAILOVER [FORCE|TAKEOVER]")
_define_refused("only elections change the epoch", "BUMPEPOCH", "SET-CONFIG-EPOCH <epoch>")
_define_refused("the members are saved in the log", "SAVECONFIG")
_CLUSTER.define_help()
