"""The socket of a proxy's client, on the event loop that production has."""

import asyncio
import random
import select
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
        own.send_now([bytes(size)])
        assert own.unsent_bytes() == size
        await lost.wait()
        assert own.unsent_bytes() == size

    uvloop.run(test())


@pytest.mark.interpreted
@pytest.mark.parametrize("read_bytes", [0, 300_001, 2_000_003])
def test_count_of_unsent_bytes_is_exact_whenever_the_connection_ends(read_bytes):
    """A job whose reply the kernel has accepted must not be put back, and any other must."""
    data = random.Random(1).randbytes(5_000_000)

    async def test():
        loop, lost = asyncio.get_running_loop(), asyncio.Event()
        client = SimpleNamespace(disconnected=lost.set, input_ended=int, advance=int)
        own = ProxySocket(SimpleNamespace(accept=lambda *_: client), bool)
        ours, theirs = socket.socketpair()
        await loop.connect_accepted_socket(lambda: own, ours)
        own.send(data[:10])
        own.send_now([data[at : at + 999] for at in range(10, len(data), 999)])
        theirs.setblocking(False)
        received = b""
        while len(received) < read_bytes:
            received += await loop.sock_recv(theirs, read_bytes - len(received))
        theirs.shutdown(socket.SHUT_RDWR)
        while rest := theirs.recv(len(data)):
            received += rest
        theirs.close()
        await lost.wait()
        assert received == data[: len(data) - own.unsent_bytes()]

    uvloop.run(test())


@pytest.mark.interpreted
def test_socket_is_closed_if_a_reply_has_crossed_the_end_of_input():
    """The core closes no socket that it was told is disconnected, so the descriptor leaked."""

    async def test():
        lost = asyncio.Event()
        client = SimpleNamespace(disconnected=lost.set, input_ended=int, advance=int)
        own = ProxySocket(SimpleNamespace(accept=lambda *_: client), bool)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            theirs = socket.create_connection(listener.getsockname())
            ours, _ = listener.accept()
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(lambda: own, ours)
        theirs.close()
        own.send_now([b"+OK\r\n"])
        reset = select.poll()
        reset.register(transport.get_extra_info("socket"), select.POLLERR)
        reset.poll()
        await lost.wait()
        assert transport.is_closing()

    uvloop.run(test())


@pytest.mark.interpreted
def test_finished_socket_does_not_linger_once_its_client_has_closed():
    async def test():
        ended = asyncio.Event()
        client = SimpleNamespace(disconnected=int, input_ended=ended.set, advance=int)
        own = ProxySocket(SimpleNamespace(accept=lambda *_: client), bool)
        ours, theirs = socket.socketpair()
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(lambda: own, ours)
        own.finish()
        assert not transport.is_closing()
        theirs.close()
        await ended.wait()
        assert transport.is_closing()

    uvloop.run(test())
