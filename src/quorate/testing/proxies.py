"""TCP proxies that inject network faults between real servers.

`ProxiedCluster` is a local cluster with one proxy for each direction between each pair of nodes.
`quorate torture` and `TemporaryCluster` build on it.

A server sends its messages over connections that it opens itself. A fault in the proxy from node 1
to node 2 therefore affects only what node 1 sends to node 2. A blocked proxy holds data back, as
TCP does during packet loss: connections stay open, and the data arrives late or never.
"""

import asyncio
import contextlib
from collections.abc import Coroutine, Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from quorate.cli.up.cluster import LocalCluster
from quorate.cli.up.cluster_file import ClusterFile, LocalMember
from quorate.protocol.addresses import parse_address
from quorate.raft.configuration import NodeId
from quorate.runtime.net.local_ports import LOOPBACK

_CHUNK_BYTES = 64 * 1024
_MAX_CHUNKS = 64
"""How many chunks a proxy buffers in each direction of a connection."""


class ProxyTable(msgspec.Struct, frozen=True):
    """Tells each server where its proxies listen."""

    proxies: dict[NodeId, dict[str, str]]
    """Maps a connecting node, and then the peer address it wants to reach, to a proxy address."""

    @staticmethod
    def load(path: Path) -> ProxyTable:
        return _decoder.decode(path.read_bytes())

    def save(self, path: Path) -> None:
        path.write_bytes(msgspec.json.encode(self))

    def proxy_address(self, node: NodeId, peer: str) -> str:
        """Returns the proxy address that `node` must use to reach the address `peer`.

        Raises:
            KeyError: there is no such proxy. Servers must not connect directly.
        """
        return self.proxies[node][peer]


_decoder = msgspec.json.Decoder(ProxyTable)


class Proxy:
    """Forwards one server's connections to another server's `HOST:PORT`."""

    def __init__(self, target: str) -> None:
        self.delay_s = 0.0
        """The delay added to all data."""
        self.bytes_per_s: float | None = None
        """The bandwidth; None for no limit."""
        self.address = ""
        """Where the proxy listens, once it is open."""
        self._target = target
        self._unblocked = asyncio.Event()
        self._unblocked.set()
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.Task[None]] = set()

    async def open(self) -> None:
        self._server = await asyncio.start_server(self._accept, LOOPBACK, 0)
        port = self._server.sockets[0].getsockname()[1]
        self.address = f"{LOOPBACK}:{port}"

    async def close(self) -> None:
        assert self._server is not None
        self._server.close()
        connections = list(self._connections)
        self.disconnect()
        await asyncio.gather(*connections, return_exceptions=True)

    def block(self) -> None:
        """Holds all data back until `reset()`."""
        self._unblocked.clear()

    def disconnect(self) -> None:
        """Aborts all current connections. The proxy still accepts new ones."""
        for connection in self._connections:
            connection.cancel()

    def reset(self) -> None:
        """Clears all faults."""
        self.delay_s, self.bytes_per_s = 0.0, None
        self._unblocked.set()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = asyncio.create_task(self._serve(reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)
        connection.add_done_callback(lambda _: writer.close())  # it may be cancelled before it runs

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, port = parse_address(self._target)
        writers = [writer]
        try:
            await self._unblocked.wait()
            with contextlib.suppress(OSError):
                target_reader, target_writer = await asyncio.open_connection(host, port)
                writers.append(target_writer)
                await _run_until_one_ends(
                    self._copy(reader, target_writer), self._copy(target_reader, writer)
                )
        except asyncio.CancelledError:
            for one in writers:
                one.transport.abort()
        finally:
            for one in writers:
                one.close()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Copies until the sender has closed the connection and all its data is delivered."""
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_MAX_CHUNKS)
        delivery = asyncio.create_task(self._deliver(chunks, writer))
        loop = asyncio.get_running_loop()
        try:
            while True:
                try:
                    data = await reader.read(_CHUNK_BYTES)
                except OSError:  # the connection was reset
                    data = b""
                await chunks.put((loop.time() + self.delay_s, data))
                if not data:
                    break
            await delivery
        finally:
            delivery.cancel()

    async def _deliver(
        self, chunks: asyncio.Queue[tuple[float, bytes]], writer: asyncio.StreamWriter
    ) -> None:
        loop = asyncio.get_running_loop()
        while True:
            due, data = await chunks.get()
            if due > loop.time():
                await asyncio.sleep(due - loop.time())
            await self._unblocked.wait()
            if not data:
                return
            # If the receiver has closed the connection, the data is lost. uvloop then raises
            # RuntimeError.
            with contextlib.suppress(OSError, RuntimeError):
                writer.write(data)
                await writer.drain()
            if self.bytes_per_s is not None:
                await asyncio.sleep(len(data) / self.bytes_per_s)


async def _run_until_one_ends(*works: Coroutine[Any, Any, None]) -> None:
    tasks = [asyncio.create_task(work) for work in works]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class Proxies:
    """All proxies between some servers."""

    def __init__(self, members: Sequence[LocalMember]) -> None:
        self._members = tuple(members)
        self._proxies = {
            (sender.id, receiver.id): Proxy(receiver.peer)
            for sender in members
            for receiver in members
            if sender is not receiver
        }

    async def open(self) -> ProxyTable:
        """Opens all proxies, and returns their addresses."""
        await asyncio.gather(*(proxy.open() for proxy in self._proxies.values()))
        return ProxyTable(
            {
                sender.id: {
                    receiver.peer: self._proxies[sender.id, receiver.id].address
                    for receiver in self._members
                    if sender is not receiver
                }
                for sender in self._members
            }
        )

    async def close(self) -> None:
        await asyncio.gather(*(proxy.close() for proxy in self._proxies.values()))

    @property
    def all(self) -> list[Proxy]:
        return list(self._proxies.values())

    def one_way(self, senders: Iterable[NodeId], receivers: Iterable[NodeId]) -> list[Proxy]:
        """Returns the proxies from some nodes to others, but not back."""
        receivers = list(receivers)
        return [self._proxies[s, r] for s in senders for r in receivers if s != r]

    def between(self, some: Iterable[NodeId], others: Iterable[NodeId]) -> list[Proxy]:
        """Returns the proxies from some nodes to others, and back."""
        others = list(others)
        return [
            proxy
            for node in some
            for proxy in self.one_way([node], others) + self.one_way(others, [node])
        ]


class ProxiedCluster(LocalCluster):
    """A new cluster on free ports, whose nodes reach each other only through proxies.

    Args:
        program: runs in place of `quorate`, with a `ProxyTable` file as its first argument.
    """

    def __init__(
        self, directory: Path, *, nodes: int, program: Sequence[str], serve_options: Sequence[str]
    ) -> None:
        self._table_path = directory / "proxies.json"
        super().__init__(
            directory,
            ClusterFile.create(directory, nodes),
            serve_options=serve_options,
            program=(*program, str(self._table_path)),
        )
        self.proxies = Proxies(self.members)

    async def open_proxies(self) -> None:
        """Starts the proxies on the current event loop. Call this before starting any node."""
        (await self.proxies.open()).save(self._table_path)

    def heal(self) -> None:
        """Clears all network faults."""
        for proxy in self.proxies.all:
            proxy.reset()
