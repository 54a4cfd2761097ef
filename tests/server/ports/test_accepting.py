"""How many connections a port accepts in one iteration of the event loop."""

import asyncio
import contextlib
import socket

import pytest
from tests.support.event_loops import on_both_loops

from quorate.server.ports.accepting import Acceptor

CLIENTS = 20


class Closer(asyncio.Protocol):
    def connection_made(self, transport):
        transport.close()


@on_both_loops
@pytest.mark.parametrize(("free_places", "most"), [(10_000, CLIENTS), (16, 2), (0, 1), (-1, 1)])
async def test_an_iteration_accepts_many_connections_unless_the_port_is_full(free_places, most):
    """With one connection per iteration, a busy node took 12 s to accept 1,000."""
    protocols, counts = [], [0]

    def new_protocol():
        protocols.append(Closer())
        return protocols[-1]

    with contextlib.ExitStack() as stack:
        listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listening.setblocking(False)
        address = listening.getsockname()
        clients = [stack.enter_context(socket.create_connection(address)) for _ in range(CLIENTS)]
        stack.callback(Acceptor(listening, new_protocol, lambda: free_places).close)
        while sum(counts) < CLIENTS:
            await asyncio.sleep(0)
            counts.append(len(protocols) - sum(counts))
        for client in clients:
            client.setblocking(False)
            assert await asyncio.get_running_loop().sock_recv(client, 1) == b""
    assert max(counts) == most
