"""The port for clients of a server, which is the port for operators of an embedded node."""

import contextlib
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from functools import partial

from quorate.server.config import ServerConfig
from quorate.server.ports.client_protocol import PLAIN_TEXT_REFUSAL, ClientProtocol
from quorate.server.ports.clients import Clients
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshakes import Handshakes
from quorate.server.ports.limits import handshake_limit
from quorate.server.ports.listening import Listeners
from quorate.server.ports.node_tls import NodeTls
from quorate.server.ports.spool import SpoolSpace
from quorate.server.ports.unix_socket import UnixListener


@contextlib.contextmanager
def listening_locally(config: ServerConfig) -> Iterator[UnixListener | None]:
    """Listens on the node's Unix socket, if it has one."""
    if config.unix_socket is None:
        yield None
    else:
        with closing(UnixListener(config.unix_socket)) as listener:
            yield listener


@contextlib.asynccontextmanager
async def accepting_clients(
    listeners: Listeners,
    local: UnixListener | None,
    tls: NodeTls | None,
    clients: Clients,
    spools: SpoolSpace,
) -> AsyncIterator[None]:
    """Accepts connections until the context is left. Those that exist then stay open."""
    new_protocol = partial(ClientProtocol, clients, spools)
    with contextlib.ExitStack() as stack:
        stack.callback(listeners.close)
        if local is not None:  # always in plain text: its data never leaves the machine
            stack.callback(local.close)
            await local.accept(new_protocol)
        if tls is None:
            await listeners.accept(new_protocol)
        else:
            handshakes = Handshakes(
                tls.from_clients,
                new_protocol,
                plain_refusal=None if tls.accepts_plain_text else PLAIN_TEXT_REFUSAL,
                limit=handshake_limit(),
                log=ConnectionLog("client"),
            )
            stack.callback(handshakes.close)
            await listeners.accept(handshakes.new_protocol)
        yield
