"""Implements `SENTINEL`. The proxy is the only sentinel, and the master of every service.

A client that learned a node's address would bypass the proxy, and write without a session. So no
address in these replies comes from a node, and `pinned` drops the nodes' `+switch-master` messages.

`SENTINEL MASTERS` is the one request that names no service: redis-py looks for its service in the
reply. The proxy lists the names from its `--sentinel-name`, or else those that the nodes list.
"""

from quorate.client.core.pipelines.requests import Repeat, Words
from quorate.kv.errors import RefusedError
from quorate.node.features.sentinel.commands import SENTINEL_SUBCOMMANDS, SentinelView
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import ErrorReply
from quorate.protocol.sentinel import service_names
from quorate.proxy.core.commands.asking import admit
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.links.execution import Exchange, LinkCall
from quorate.wire.resp_reply import encode_reply

NAMES_WAIT_US = 50_000
"""The wait for a node if its names are already known. Many clients give a sentinel only 0.1 s."""

_NO_ADDRESS = (
    "a Unix socket has no address for Sentinel clients: connect without Sentinel, or use the "
    "proxy's TCP port"
)
_NO_NAMES_WARNING = (
    "a client may not ask the nodes for their Sentinel service names. If it finds no master, give "
    "its user `+sentinel`, or start the proxy with --sentinel-name"
)


def sentinel(client: ProxyClient, words: Words) -> Exchange[bytes]:
    yield from admit(client)
    level = client.shared.parser.level
    run = SENTINEL_SUBCOMMANDS.resolve(words[1:], level)
    names = (yield from _listed_names(client)) if words[1].upper() == b"MASTERS" else words[2:]
    # The counts are those of three sentinels, which redis-py's `min_other_sentinels` may demand.
    view = SentinelView(level, names, _own_address(client), others=[], other_count=2, quorum=2)
    return encode_reply(run(view, *words[2:]), client.protocol)


def _own_address(client: ProxyClient) -> str:
    address = client.shared.settings.sentinel_address or client.addresses[1]
    try:
        parse_address(address)
    except ValueError:
        raise RefusedError(_NO_ADDRESS) from None
    return address


def _listed_names(client: ProxyClient) -> Exchange[list[bytes]]:
    shared = client.shared
    if not shared.settings.sentinel_names:
        yield from _learn_names(client)
    return shared.node_service_names or service_names(*shared.settings.sentinel_names)


def _learn_names(client: ProxyClient) -> Exchange[None]:
    """Updates `node_service_names`, unless no node can list its names now."""
    shared, deadline = client.shared, client.pipeline.deadline(is_write=False)
    if shared.node_service_names:
        deadline = shared.host.now() + NAMES_WAIT_US
    request = client.request([[b"SENTINEL", b"MASTERS"]], Repeat.FREELY)
    request.profile = request.profile._replace(protocol=2)
    result = yield LinkCall(shared.links.for_data.get(request.profile), request, deadline)
    if isinstance(result, Exception):
        return
    masters = result[0].value
    if isinstance(masters, ErrorReply):
        if masters.code == "NOPERM":
            shared.warn_once(_NO_NAMES_WARNING)
            shared.note_service_names(shared.node_service_names or service_names())
    elif masters:
        shared.note_service_names([fields[fields.index(b"name") + 1] for fields in masters])
