"""The socket of a proxy's client, on the event loop that production has."""

import asyncio
import socket
from types import SimpleNamespace

import pytest
import uvloop

from quorate.proxy.client_socket import ProxySocket


@pytest.mark.interpreted
@pytest.mark.parametrize("size", [10, 1_000_000])
def test_reply_to_a_client_that_has_left_does_not_count_as_sent(size):
    """The job in such a reply was taken as delivered, and was lost."""

    async def test():
        lost = asyncio.Event()
        client = SimpleNamespace(disconnected=lost.set, input_ended=int, advance=int)
        own = ProxySocket(SimpleNamespace(accept=lambda *_: client), bool)
        ours, theirs = socket.socketpair()
        await asyncio.get_running_loop().connect_accepted_socket(lambda: own, ours)
        theirs.close()
        own.send_now(bytes(size))
        assert own.unsent_bytes() == size
        await lost.wait()
        assert own.unsent_bytes() == size

    uvloop.run(test())
