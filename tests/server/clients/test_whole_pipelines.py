"""Clients that send a whole pipeline before they read, on real sockets.

The node took no more requests while replies were unread, and the client read none before it had
sent all. redis-py then timed out and sent the pipeline again, so its writes took effect five times.
"""

import asyncio
import socket

import pytest
from tests.server.clients.test_clients import (
    GET_LARGE,
    LARGE_REPLY,
    ping_often,
    raw_client,
    read_to_the_end,
    set_large,
    until_idle,
)

from quorate.node.limits import NodeLimits
from quorate.server.clients import read_ahead
from quorate.server.clients.spool import REFUSAL
from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long

MIB = 1024 * 1024
PAGES = 400  # 24 MB: more than the sockets' buffers take


def page(number):
    return b"%06d" % number * 10_000


def pipeline():
    return b"".join(encode_command("ECHO", page(number)) for number in range(PAGES))


def replies(count=PAGES):
    return b"".join(b"$60000\r\n%b\r\n" % page(number) for number in range(count))


async def send(client, data):
    await asyncio.get_running_loop().sock_sendall(client, data)


@pytest.mark.parametrize("output_bytes", [2 * MIB, 512 * MIB], ids=["file", "memory"])
async def test_all_is_answered_in_order(new_server, output_bytes):
    limits = NodeLimits(node_output_bytes=output_bytes)
    async with new_server(limits=limits) as server, raw_client(server) as client:
        await send(client, pipeline())
        assert server.spools.memory_bytes < output_bytes // 4 + MIB
        client.shutdown(socket.SHUT_WR)
        is_complete = await read_to_the_end(client) == replies()
        assert is_complete
        assert server.spools.memory_bytes == 0
        assert server.failure is None


async def test_the_input_of_a_lost_client_is_dropped(new_server):
    async with new_server(limits=NodeLimits(node_output_bytes=2 * MIB)) as server:
        async with raw_client(server) as client:
            await send(client, pipeline())
        while server.spools.memory_bytes:  # noqa: ASYNC110 - the node does not report it
            await asyncio.sleep(0.01)
        assert server.failure is None


async def test_beyond_the_limit_each_command_is_refused(new_server, monkeypatch):
    monkeypatch.setattr(read_ahead, "REFUSE_AFTER_S", 0.1)
    limits = NodeLimits(node_output_bytes=8 * MIB, node_spool_bytes=MIB)
    async with new_server(limits=limits) as server, raw_client(server) as client:
        await send(client, pipeline() + encode_command("SET", "k", "v"))
        received = await read_to_the_end(client)
        refused = received.count(REFUSAL)
        assert 1 < refused < PAGES
        is_complete = received == replies(PAGES + 1 - refused) + REFUSAL * refused
        assert is_complete
        reader, writer = await server.connect()
        writer.write(encode_command("EXISTS", "k"))
        assert await reader.readline() == b":0\r\n"
        writer.close()
        assert server.spools.memory_bytes == 0


async def test_a_stalled_client_costs_no_other_its_pipeline(new_server):
    limits = NodeLimits(node_output_bytes=16 * MIB, node_spool_bytes=24 * MIB)
    async with (
        new_server(limits=limits) as server,
        raw_client(server) as stalled,
        raw_client(server) as client,
    ):
        await send(stalled, pipeline())
        await send(client, pipeline())
        client.shutdown(socket.SHUT_WR)
        is_complete = await read_to_the_end(client) == replies()
        assert is_complete
        stalled.shutdown(socket.SHUT_WR)
        received = await read_to_the_end(stalled)
        refused = received.count(REFUSAL)
        is_told = received == replies(PAGES - refused) + REFUSAL * refused
        assert is_told
        assert server.spools.memory_bytes == 0


async def test_a_client_that_reads_needs_no_spool(new_server):
    limits = NodeLimits(node_output_bytes=2 * MIB, node_spool_bytes=0)
    async with new_server(limits=limits) as server, raw_client(server) as client:
        reading = asyncio.create_task(read_to_the_end(client))
        await send(client, pipeline())
        client.shutdown(socket.SHUT_WR)
        is_complete = await reading == replies()
        assert is_complete


async def test_a_full_spool_does_not_concern_a_client_that_has_sent_all(new_server, monkeypatch):
    monkeypatch.setattr(read_ahead, "REFUSE_AFTER_S", 0.01)
    async with new_server() as server, raw_client(server) as client:
        await set_large(server)
        server.spools.memory_bytes = 1024 * MIB  # of other clients
        for _ in range(2):  # the node pauses the client when it gets the second part
            await send(client, GET_LARGE * 10)
            await until_idle(server)
        reader, writer = await asyncio.open_connection(sock=client)
        is_complete = await reader.readexactly(20 * len(LARGE_REPLY)) == LARGE_REPLY * 20
        assert is_complete
        writer.write(encode_command("PING"))  # any earlier, it would need room in the spool
        assert await reader.readline() == b"+PONG\r\n"
        writer.close()
        await writer.wait_closed()


@pytest.mark.parametrize(("last", "has_spool"), [("PING", True), ("RESET", False)])
async def test_only_a_client_with_a_login_gets_a_spool(new_server, last, has_spool):
    async with new_server() as server, raw_client(server) as client:
        await set_large(server)
        reader, writer = await server.connect()
        writer.write(encode_command("ACL", "SETUSER", "default", ">secret"))
        assert await reader.readline() == b"+OK\r\n"
        await send(client, encode_command("AUTH", "secret") + GET_LARGE * 20 + encode_command(last))
        await ping_often(reader, writer)
        await send(client, encode_command("PING") * 1000)
        await ping_often(reader, writer)
        await send(client, encode_command("PING") * 1000)
        await ping_often(reader, writer)
        assert (server.spools.memory_bytes > 0) == has_spool
        writer.close()
