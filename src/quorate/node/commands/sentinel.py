"""`SENTINEL` and `ROLE`: so clients that know Redis Sentinel find a living node by themselves.

Such a client has the addresses of several sentinels, asks one that answers for the master of a
service, and connects to it. Every node of Quorate takes reads and writes. So each one answers as a
sentinel of the service `mymaster`, and names itself as the master. A node that cannot serve names
the leader, or no master, after which the client asks the next sentinel.
"""

from quorate.kv.errors import CommandError
from quorate.kv.table.help import help_on
from quorate.node.connections.requests import printable
from quorate.node.monitoring.overview import Overview
from quorate.node.parsing.parser import Arguments
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import NULL_ARRAY, Reply

SERVICE = b"mymaster"
"""The name that the documentation of Redis uses, and most configurations."""


_HELP = {
    "GET-MASTER-ADDR-BY-NAME <name>": "Return the address of the master mymaster.",
    "MASTER <name>": "Return the master: this node, if it can serve.",
    "MASTERS": "The same in a list.",
    "REPLICAS <name>": "Return an empty list, since every node is a master.",
    "SENTINELS <name>": "Return the other nodes.",
}


def sentinel(words: Arguments, overview: Overview) -> Reply:
    """Executes a `SENTINEL` command."""
    subcommand, arguments = words[1].upper(), words[2:]
    if subcommand == b"HELP":
        return help_on("SENTINEL", _HELP)
    master = overview.master_address
    if subcommand == b"MASTERS" and not arguments:
        return [] if master is None else [_master(master, overview)]
    if subcommand not in {
        b"GET-MASTER-ADDR-BY-NAME",
        b"MASTER",
        b"REPLICAS",
        b"SENTINELS",
        b"SLAVES",
    }:
        raise CommandError(f"unknown subcommand '{printable(words[1])}'. Try SENTINEL HELP.")
    if len(arguments) != 1:
        name = subcommand.decode().lower()
        raise CommandError(f"wrong number of arguments for 'sentinel|{name}' command")
    is_known = arguments[0] == SERVICE
    if subcommand == b"GET-MASTER-ADDR-BY-NAME":
        return [*_address(master)] if is_known and master is not None else NULL_ARRAY
    if not is_known:
        raise CommandError("No such master with that name")
    if subcommand == b"MASTER":
        if master is None:
            raise CommandError("No such master with that name")
        return _master(master, overview)
    if subcommand == b"SENTINELS":
        return [
            _server(address, "sentinel")
            for address in overview.servers[1:]
            if isinstance(address, str) and address != overview.info.client_address
        ]
    return []  # no node is less than a master


def role(overview: Overview, commit_index: int) -> Reply:
    """Executes `ROLE`. A node that cannot serve is a replica without a link to its master."""
    if not overview.serving.obstacle:
        return [b"master", commit_index, []]
    master = overview.master_address
    host, port = ("?", 0) if master is None else parse_address(master)
    return [b"slave", host, port, b"connect", -1]


def _address(text: str) -> tuple[str, str]:
    host, port = parse_address(text)
    return host, str(port)


def _server(address: str, flags: str) -> dict[str, Reply]:
    host, port = _address(address)
    return {"name": address, "ip": host, "port": port, "runid": "", "flags": flags}


def _master(address: str, overview: Overview) -> Reply:
    others = len(overview.servers) - 2
    return _server(address, "master") | {
        "name": SERVICE,
        "num-slaves": "0",
        "num-other-sentinels": str(max(0, others)),
        "quorum": str(overview.majority),
    }
