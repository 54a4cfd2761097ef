"""The memory that a node uses for unsent replies and unprocessed input, on real sockets."""

import asyncio
import contextlib
import socket
import tracemalloc

import pytest

from quorate.node.limits import NodeLimits
from quorate.server.clients.clients import READ_BYTES, SLICE_BYTES
from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long

MIB = 1024 * 1024
GET_LARGE = encode_command("GET", "large")
LARGE_REPLY = b"$%d\r\n%b\r\n" % (MIB, b"v" * MIB)


@pytest.fixture
def traced():
    """Returns the memory that the Python objects of this process use, in bytes."""
    tracemalloc.start()
    yield lambda: tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()


async def set_large(server):
    """Gives `large` a value of 1 MiB."""
    reader, writer = await server.connect()
    writer.write(encode_command("SET", "large", b"v" * MIB))
    assert await reader.readline() == b"+OK\r\n"
    writer.close()


async def until_idle(server):
    """Waits until the server has done all that it can for its other clients."""
    reader, writer = await server.connect()
    await ping_often(reader, writer)
    writer.close()


async def ping_often(reader, writer):
    """Causes many turns, for longer than a client takes to count as stalled."""
    for _ in range(110):
        writer.write(encode_command("PING"))
        assert await reader.readline() == b"+PONG\r\n"
        await asyncio.sleep(0.001)


@contextlib.asynccontextmanager
async def raw_client(server):
    """A socket that only the test reads."""
    with socket.socket() as client:
        client.setblocking(False)
        await asyncio.get_running_loop().sock_connect(client, ("127.0.0.1", server.port))
        yield client


async def read_to_the_end(client):
    loop = asyncio.get_running_loop()
    data = bytearray()
    while received := await loop.sock_recv(client, MIB):
        data += received
    return bytes(data)


# --------------------------------------------------------------------- replies


async def test_sent_parts_of_replies_are_freed(new_server, traced):
    # A transport keeps a whole reply until its last byte is sent. Here the sockets' buffers take
    # most of each reply. So the node would keep a megabyte for each client, and count far less.
    limits = NodeLimits(node_output_bytes=6 * MIB, stalled_client_us=100_000_000)

    async with new_server(limits=limits) as server, contextlib.AsyncExitStack() as stack:
        await set_large(server)
        clients = [await stack.enter_async_context(raw_client(server)) for _ in range(20)]
        await until_idle(server)
        before = traced()
        for client in clients:
            client.send(GET_LARGE * 50)
        await until_idle(server)
        # The node may make a reply as soon as a byte of its limit is free.
        assert traced() - before < 8 * MIB


@pytest.mark.parametrize(
    ("last", "answer"),
    [
        (encode_command("QUIT"), b"+OK\r\n"),
        (b"*1\r\n:5\r\n" + b"x" * 1000, b"-ERR Protocol error: expected '$', got ':'\r\n"),
    ],
    ids=["quit", "error"],
)
async def test_closing_waits_for_unsent_replies(new_server, last, answer):
    async with new_server() as server, raw_client(server) as client:
        await set_large(server)
        client.send(GET_LARGE * 20 + last)
        await until_idle(server)
        assert await read_to_the_end(client) == LARGE_REPLY * 20 + answer
        assert server.failure is None


async def test_a_half_closed_client_gets_its_error(new_server):
    # The end of the client's input comes when the connection is closing, with replies unsent.
    async with new_server() as server, raw_client(server) as client:
        await set_large(server)
        client.send(encode_command("MGET", *["large"] * 16) + b"*1\r\n:5\r\n")
        client.shutdown(socket.SHUT_WR)
        await until_idle(server)
        replies = await read_to_the_end(client)
        expected = b"*16\r\n" + LARGE_REPLY * 16
        expected += b"-ERR Protocol error: expected '$', got ':'\r\n"
        assert len(replies) == len(expected)
        assert replies == expected
        assert server.failure is None


async def test_closed_connections_free_their_memory(new_server, traced):
    async def come_and_go(server):
        async with contextlib.AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(raw_client(server)) for _ in range(5)]
            for client in clients:
                client.send(GET_LARGE * 20)
            await until_idle(server)
        await until_idle(server)
        return traced()

    async with new_server() as server:
        await set_large(server)
        before = await come_and_go(server)
        assert await come_and_go(server) < before + MIB // 2
        assert server.failure is None


async def test_a_closed_connection_makes_room(new_server):
    limits = NodeLimits(node_output_bytes=MIB, stalled_client_us=100_000_000)

    async with new_server(limits=limits) as server:
        await set_large(server)
        reader, writer = await server.connect()
        # Closed last, because closing a connection causes a turn.
        other_reader, other_writer = await server.connect()
        async with raw_client(server) as client:
            client.send(encode_command("MGET", *["large"] * 16))
            await ping_often(other_reader, other_writer)
            writer.write(encode_command("GET", "small"))
            await ping_often(other_reader, other_writer)
        assert await reader.readline() == b"$-1\r\n"
        writer.close()
        other_writer.close()


# --------------------------------------------------------------------- requests


async def test_unprocessed_input_is_bounded(new_server, traced, monkeypatch):
    bound = 2 * MIB
    monkeypatch.setattr("quorate.server.clients.clients.MAX_UNPROCESSED_BYTES", bound)
    limits = NodeLimits(connection_pending=10, node_output_bytes=1, stalled_client_us=100_000_000)

    async with new_server(limits=limits) as server, contextlib.AsyncExitStack() as stack:
        await set_large(server)
        clients = [await stack.enter_async_context(raw_client(server)) for _ in range(33)]
        clients.pop().send(GET_LARGE * 20)  # takes all room for replies, so no more are made
        await until_idle(server)
        before = traced()
        for _ in range(3):
            for client in clients:
                with contextlib.suppress(BlockingIOError):
                    client.send(GET_LARGE * (READ_BYTES // len(GET_LARGE)))
            await until_idle(server)
        # Each client also has the requests of one slice, which take about seven times its size.
        parsed = len(clients) * 10 * SLICE_BYTES
        assert bound < traced() - before < bound + parsed
        # Other clients are still served, and a long command comes in small pieces.
        reader, writer = await server.connect()
        writer.write(encode_command("SET", "k", b"v" * (MIB - 1)))
        writer.write(encode_command("APPEND", "k", b"v"))
        assert await reader.readline() == b"+OK\r\n"
        assert await reader.readline() == b":%d\r\n" % MIB
        writer.close()
