"""`SENTINEL` and `ROLE`, which let Redis Sentinel clients find a working node.

Such a client knows the addresses of several sentinels, asks one of them for a service's master, and
connects to that master. Each node acts as a sentinel for the service `mymaster` and the service
given by `--sentinel-name`, and the module `master` chooses the master. If a node reports no
master, the client asks the next sentinel. The proxy runs the same subcommands on its own view.
"""

from typing import NamedTuple

from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.errors import RefusedError
from quorate.node.definitions.node_command import NodeContext, NodeFamily
from quorate.node.features.sentinel.master import SentinelMaster
from quorate.node.monitoring.overview import Overview
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import NULL_ARRAY, Reply

SENTINELS = NodeFamily("server")
SENTINEL_SUBCOMMANDS = Subcommands[Reply]("SENTINEL", None)


class SentinelView(NamedTuple):
    """What a node or proxy tells Sentinel clients. It is the context of each subcommand."""

    level: int
    names: list[bytes]
    """The names of the services, which all have the same master."""
    master: str | None
    others: list[str]
    """The addresses of the other sentinels that a client may use."""
    other_count: int
    quorum: int


@SENTINELS.command(
    "SENTINEL subcommand [argument ...]",
    "admin loading stale",
    "Tells Sentinel clients which node to use.",
    subcommands=SENTINEL_SUBCOMMANDS,
)
def sentinel(context: NodeContext, *arguments: bytes) -> Reply:
    overview = context.part(Overview)
    nodes = [address for address in overview.servers if isinstance(address, str)]
    view = SentinelView(
        context.level,
        context.node.settings.sentinel_names,
        context.part(SentinelMaster).choose_address(),
        others=[address for address in nodes if address != overview.info.client_address],
        other_count=max(0, len(nodes) - 1),
        quorum=overview.majority,
    )
    return SENTINEL_SUBCOMMANDS.execute(view, arguments)


@SENTINEL_SUBCOMMANDS.define(
    "GET-MASTER-ADDR-BY-NAME <name>", "Return the address of the master mymaster."
)
def master_address(view: SentinelView, name: bytes) -> Reply:
    return [*_address(view.master)] if name in view.names and view.master else NULL_ARRAY


@SENTINEL_SUBCOMMANDS.define("MASTER <name>", "Return the master, which is normally the leader.")
def master(view: SentinelView, name: bytes) -> Reply:
    if name not in view.names or view.master is None:
        raise _no_such_master()
    return _instance(view.master, "master") | {
        "name": name,
        "num-slaves": "0",
        "num-other-sentinels": str(view.other_count),
        "quorum": str(view.quorum),
    }


@SENTINEL_SUBCOMMANDS.define(
    "MASTERS", "Return a list with the master for each service name.", was_unknown=True
)
def masters(view: SentinelView) -> Reply:
    return [] if view.master is None else [master(view, name) for name in view.names]


@SENTINEL_SUBCOMMANDS.define("SLAVES <name>", "An older name of REPLICAS.", is_listed=False)
@SENTINEL_SUBCOMMANDS.define(
    "REPLICAS <name>", "Return an empty list, since every node is a master."
)
def replicas(view: SentinelView, name: bytes) -> Reply:
    if name not in view.names:
        raise _no_such_master()
    return []


@SENTINEL_SUBCOMMANDS.define("SENTINELS <name>", "Return the other nodes.")
def sentinels(view: SentinelView, name: bytes) -> Reply:
    if name not in view.names:
        raise _no_such_master()
    return [_instance(address, "sentinel") for address in view.others]


SENTINEL_SUBCOMMANDS.define_help(wrong_length="")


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
    address = context.part(SentinelMaster).choose_address()
    host, port = ("?", 0) if address is None else parse_address(address)
    return [b"slave", host, port, b"connect", -1]


def _no_such_master() -> RefusedError:
    return RefusedError("No such master with that name")


def _address(text: str) -> tuple[str, str]:
    host, port = parse_address(text)
    return host, str(port)


def _instance(address: str, flags: str) -> dict[str, Reply]:
    host, port = _address(address)
    return {"name": address, "ip": host, "port": port, "runid": "", "flags": flags}
