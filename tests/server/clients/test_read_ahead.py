"""How the node reads from clients that leave their replies unread."""

import asyncio
import contextlib
import socket
import weakref

import pytest

from quorate.node.limits import NodeLimits
from quorate.server.clients.read_ahead import ReadAhead
from quorate.server.clients.spool import SpoolSpace


class Client:
    """One connection. To its `ReadAhead` it stands for `Clients`."""

    def __init__(self, transport, far_end, space):
        self.transport, self.far_end = transport, far_end
        self.is_stalled = asyncio.Event()
        self.progress = 0
        callbacks = dict.fromkeys(("pass_on", "on_drained", "on_overflow"), pytest.fail)
        self.ahead = ReadAhead(transport, self, 1, space, is_node_ready=False, **callbacks)
        self.ahead.replies_blocked()

    def is_unauthenticated(self, _connection):
        self.is_stalled.set()
        return False

    def progressed(self, _connection):
        self.progress += 1

    def set_spooling(self, _connection, *, is_spooling):
        pass


@contextlib.asynccontextmanager
async def stalled_clients(directory, limits, count):
    loop, clients = asyncio.get_running_loop(), []
    with contextlib.ExitStack() as stack:
        space = stack.enter_context(contextlib.closing(SpoolSpace(directory, limits, pytest.fail)))
        for _ in range(count):
            near, far = socket.socketpair()
            transport, _ = await loop.create_connection(asyncio.Protocol, sock=near)
            clients.append(Client(transport, stack.enter_context(far), space))
            stack.callback(transport.abort)
            stack.callback(clients[-1].ahead.close)
        for client in clients:
            await client.is_stalled.wait()
        yield clients


@pytest.mark.parametrize(("waiting", "progress"), [(b"", 0), (b"more", 1)])
async def test_a_little_input_is_progress_if_more_waits(tmp_path, waiting, progress):
    # Sixteen whole pipelines shared the spool's memory. The node read some of them so slowly that
    # it evicted them, and redis-py sent their writes again.
    async with stalled_clients(tmp_path, NodeLimits(), 1) as (client,):
        client.far_end.sendall(waiting)
        client.ahead.receive(b"a little")
        assert client.progress == progress


async def test_clients_share_the_memory_of_the_spool(tmp_path):
    limits = NodeLimits(node_output_bytes=800_000)
    async with stalled_clients(tmp_path, limits, 4) as clients:
        buffer = memoryview(bytes(256 * 1024))
        for client in clients:
            assert len(client.ahead.limit(buffer)) == 25_000
            client.ahead.receive(bytes(25_000))
            assert not client.transport.is_reading()
        await asyncio.sleep(0)
        assert all(client.transport.is_reading() for client in clients)


def test_closed_connection_is_freed_without_the_garbage_collector(tmp_path):
    """A server exempts old objects from collection, so a reference cycle would stay for ever."""

    async def run():
        async with stalled_clients(tmp_path, NodeLimits(), 1) as [client]:
            ahead = weakref.ref(client.ahead)
        del client.ahead
        assert ahead() is None

    asyncio.run(run())
