"""Real connections through real proxies."""

import asyncio
import contextlib

import pytest

from quorate.cli.up.cluster_file import ClusterFile
from quorate.protocol.addresses import parse_address
from quorate.raft.configuration import NodeId
from quorate.testing.proxies import Proxies, Proxy

ONE, TWO, THREE = map(NodeId, (1, 2, 3))
WRITERS = []
"""Both ends of the connections of the running test."""


@pytest.fixture(autouse=True)
async def _close_connections():
    yield
    while WRITERS:
        WRITERS.pop().transport.abort()


async def echo(reader, writer):
    while data := await reader.read(64 * 1024):
        writer.write(data)
    writer.close()


@contextlib.asynccontextmanager
async def open_proxy(serve=echo):
    """Opens a proxy to a server."""

    def accept(reader, writer):
        WRITERS.append(writer)
        return serve(reader, writer)

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    proxy = Proxy(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
    await proxy.open()
    try:
        yield proxy
    finally:
        await proxy.close()
        server.close()


async def connect(proxy):
    reader, writer = await asyncio.open_connection(*parse_address(proxy.address))
    WRITERS.append(writer)
    return reader, writer


async def receive(reader, data):
    assert await asyncio.wait_for(reader.readexactly(len(data)), 10) == data


async def wait_until_closed(reader):
    with contextlib.suppress(ConnectionResetError):
        assert await asyncio.wait_for(reader.read(1), 10) == b""


async def test_carries_data_both_ways():
    async with open_proxy() as proxy:
        reader, writer = await connect(proxy)
        data = bytes(range(256)) * 4000
        writer.write(data)
        await receive(reader, data)
        writer.write_eof()
        assert await reader.read() == b""


async def test_delivers_data_before_close():
    received = asyncio.get_running_loop().create_future()

    async def read_all(reader, writer):
        received.set_result(await reader.read(-1))
        writer.close()

    async with open_proxy(read_all) as proxy:
        proxy.delay_s = 0.1
        _, writer = await connect(proxy)
        writer.write(b"hello")
        writer.close()
        assert await asyncio.wait_for(received, 10) == b"hello"


async def test_blocked_proxy_holds_data_back():
    async with open_proxy() as proxy:
        before = await connect(proxy)
        proxy.block()
        during = await connect(proxy)  # the proxy still accepts connections
        for reader, writer in (before, during):
            writer.write(b"hello")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(reader.read(1), 0.1)
        proxy.reset()
        for reader, _ in (before, during):
            await receive(reader, b"hello")


async def test_disconnect():
    async with open_proxy() as proxy:
        reader, writer = await connect(proxy)
        writer.write(b"hello")
        await receive(reader, b"hello")
        proxy.disconnect()
        await wait_until_closed(reader)
        reader, writer = await connect(proxy)
        writer.write(b"hello")
        await receive(reader, b"hello")


async def test_unreachable_target():
    (member,) = ClusterFile.of_ports([1], [2]).members
    proxy = Proxy(member.peer)
    await proxy.open()
    reader, _ = await connect(proxy)
    await wait_until_closed(reader)
    await proxy.close()


async def test_delay():
    loop = asyncio.get_running_loop()
    async with open_proxy() as proxy:
        proxy.delay_s = 0.1
        reader, writer = await connect(proxy)
        started = loop.time()
        writer.write(b"hello")
        await receive(reader, b"hello")
        assert loop.time() - started >= 0.2  # 0.1 s in each direction


async def test_bandwidth():
    loop = asyncio.get_running_loop()
    async with open_proxy() as proxy:
        proxy.bytes_per_s = 100_000
        reader, writer = await connect(proxy)
        started = loop.time()
        writer.write(bytes(20_000))
        await receive(reader, bytes(20_000))
        writer.write(b"hello")
        await receive(reader, b"hello")
        assert loop.time() - started >= 0.2


async def test_one_proxy_for_each_direction():
    proxies = Proxies(ClusterFile.of_ports([11, 12, 13], [21, 22, 23]).members)
    table = await proxies.open()
    assert len(proxies.all) == 6
    assert len({proxy.address for proxy in proxies.all}) == 6
    address = table.proxy_address(ONE, "127.0.0.1:22")
    assert address != table.proxy_address(THREE, "127.0.0.1:22")
    with pytest.raises(KeyError):
        table.proxy_address(ONE, "127.0.0.1:99")
    (proxy,) = proxies.one_way([ONE], [TWO])
    assert proxy.address == address
    assert set(proxies.between([ONE], [ONE, TWO, THREE])) == {
        *proxies.one_way([ONE], [TWO, THREE]),
        *proxies.one_way([TWO, THREE], [ONE]),
    }
    await proxies.close()


async def test_disconnect_closes_a_connection_that_was_just_accepted():
    class HastyProxy(Proxy):
        def _accept(self, reader, writer):
            WRITERS.append(writer)  # otherwise the garbage collector would close it
            super()._accept(reader, writer)
            self.disconnect()

    proxy = HastyProxy("127.0.0.1:0")
    await proxy.open()
    try:
        reader, _ = await connect(proxy)
        await wait_until_closed(reader)
    finally:
        await proxy.close()
