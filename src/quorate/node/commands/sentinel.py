"""`SENTINEL` and `ROLE`, which let Redis Sentinel clients find a working node.

Such a client knows the addresses of several sentinels, asks one of them for a service's master, and
connects to that master. Every Quorate node accepts reads and writes. So each node acts as a
sentinel for the service `mymaster` and the service given by `--sentinel-name`, and reports itself
as the master. A node that cannot serve reports the leader instead, or no master, in which case the
client asks the next sentinel.
"""

from quorate.kv.errors import RefusedError
from quorate.kv.table.subcommands import Subcommands
from quorate.node.monitoring.overview import Overview
from quorate.node.requests.node_command import NodeContext, NodeFamily
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import NULL_ARRAY, Reply

SENTINELS = NodeFamily("server")
_SENTINEL = Subcommands[Reply]("SENTINEL", None)


@SENTINELS.command(
    "SENTINEL subcommand [argument ...]",
    "admin loading stale",
    "Names this node as the master.",
    subcommands=_SENTINEL,
)
def sentinel(context: NodeContext, *arguments: bytes) -> Reply:
    return _SENTINEL.execute(context, arguments)


@_SENTINEL.define("GET-MASTER-ADDR-BY-NAME <name>", "Return the address of the master mymaster.")
def master_address(context: NodeContext, name: bytes) -> Reply:
    address = context.part(Overview).master_address
    return [*_address(address)] if name in _names(context) and address is not None else NULL_ARRAY


@_SENTINEL.define("MASTER <name>", "Return the master: this node, if it can serve.")
def master(context: NodeContext, name: bytes) -> Reply:
    address = context.part(Overview).master_address
    if name not in _names(context) or address is None:
        raise _no_such_master()
    return _master(name, address, context.part(Overview))


@_SENTINEL.define(
    "MASTERS", "Return a list with the master for each service name.", was_unknown=True
)
def masters(context: NodeContext) -> Reply:
    address = context.part(Overview).master_address
    if address is None:
        return []
    return [_master(name, address, context.part(Overview)) for name in _names(context)]


@_SENTINEL.define("SLAVES <name>", "An older name of REPLICAS.", is_listed=False)
@_SENTINEL.define("REPLICAS <name>", "Return an empty list, since every node is a master.")
def replicas(context: NodeContext, name: bytes) -> Reply:
    if name not in _names(context):
        raise _no_such_master()
    return []


@_SENTINEL.define("SENTINELS <name>", "Return the other nodes.")
def sentinels(context: NodeContext, name: bytes) -> Reply:
    if name not in _names(context):
        raise _no_such_master()
    overview = context.part(Overview)
    return [
        _instance(address, "sentinel")
        for address in overview.servers[1:]
        if isinstance(address, str) and address != overview.info.client_address
    ]


_SENTINEL.define_help(wrong_length="")


@SENTINELS.command(
    "ROLE",
    "noscript loading stale fast @admin @dangerous",
    "Returns master on every node that can serve.",
)
def role(context: NodeContext) -> Reply:
    """Reports `master`, or a replica disconnected from its master if the node cannot serve."""
    overview = context.part(Overview)
    if not overview.serving.reason_not_to_serve:
        return [b"master", context.node.replica.raft.commit_index, []]
    address = overview.master_address
    host, port = ("?", 0) if address is None else parse_address(address)
    return [b"slave", host, port, b"connect", -1]


def _names(context: NodeContext) -> list[bytes]:
    return context.node.settings.sentinel_names


def _no_such_master() -> RefusedError:
    return RefusedError("No such master with that name")


def _address(text: str) -> tuple[str, str]:
    host, port = parse_address(text)
    return host, str(port)


def _instance(address: str, flags: str) -> dict[str, Reply]:
    host, port = _address(address)
    return {"name": address, "ip": host, "port": port, "runid": "", "flags": flags}


def _master(name: bytes, address: str, overview: Overview) -> Reply:
    others = len(overview.servers) - 2
    return _instance(address, "master") | {
        "name": name,
        "num-slaves": "0",
        "num-other-sentinels": str(max(0, others)),
        "quorum": str(overview.majority),
    }
