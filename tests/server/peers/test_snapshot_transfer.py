"""A snapshot is sent to a follower over a real socket, which breaks and is made again."""

import asyncio
import contextlib

import msgspec
import pytest
from tests.server.loop_server import LoopServer

from quorate.node.limits import NodeLimits
from quorate.raft.configuration import Member, NodeId
from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.net.local_ports import free_ports
from quorate.storage.snapshots import RECEIVED
from quorate.storage.store import Store
from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long

KIB = 1024
SETTINGS = SnapshotSettings(max_raft_state=256 * KIB)
RAFT = Settings(election_timeout_us=60_000_000)
"""No other node becomes leader: that would send a snapshot of its own."""
KEYS = 64
VALUE = bytes(range(256)) * 4 * 64
"""64 KiB, so all of them make a snapshot of 4 MiB: eight pieces."""


class Proxy:
    """A proxy before a port, whose connections can be broken after some bytes.

    Attributes:
        is_blocked: new connections are refused.
    """

    def __init__(self, to):
        self._to = to
        self._writers: list[asyncio.StreamWriter] = []
        self._break_at: int | None = None
        self._passed = 0
        self.is_blocked = False
        self.broken = asyncio.Event()

    @contextlib.asynccontextmanager
    async def listening(self, port):
        server = await asyncio.start_server(self._serve, "127.0.0.1", port)
        try:
            yield
        finally:
            server.close()
            self._break()

    def break_after(self, size):
        """Breaks all connections after this many more bytes, and refuses new ones."""
        self._break_at = self._passed + size

    async def _serve(self, reader, writer):
        self._writers.append(writer)
        if self.is_blocked:
            writer.transport.abort()
            return
        try:
            onward_reader, onward_writer = await asyncio.open_connection("127.0.0.1", self._to)
        except OSError:
            writer.transport.abort()
            return
        self._writers.append(onward_writer)
        back = asyncio.create_task(self._pass_on(onward_reader, writer, counts=False))
        await self._pass_on(reader, onward_writer, counts=True)
        await back

    async def _pass_on(self, reader, writer, *, counts):
        with contextlib.suppress(OSError):
            while data := await reader.read(64 * KIB):
                writer.write(data)
                await writer.drain()
                if counts:
                    self._passed += len(data)
                if self._break_at is not None and self._passed >= self._break_at:
                    self._break()
        writer.transport.abort()

    def _break(self):
        self._break_at = None
        self.is_blocked = True
        for writer in self._writers:
            writer.transport.abort()
        self._writers.clear()
        self.broken.set()


class Trio:
    """Three nodes; the others reach the third one through a proxy."""

    def __init__(self, directory):
        ports = free_ports(4)
        self._peer_ports = dict(zip((NodeId(1), NodeId(2), NodeId(3)), ports[:3], strict=True))
        self._proxy_port = ports[3]
        self.proxy = Proxy(ports[2])
        self.members = tuple(
            Member(node, f"127.0.0.1:{self._proxy_port if node == 3 else port}", "")
            for node, port in self._peer_ports.items()
        )
        self._directory = directory

    @contextlib.asynccontextmanager
    async def proxy_open(self):
        async with self.proxy.listening(self._proxy_port):
            yield

    @contextlib.contextmanager
    def _store(self, node):
        with DirectoryDisk(str(self._directory / f"node-{node}"), create=True) as disk:
            Store.initialize(
                disk, cluster_id="c", node=node, data_id=f"d{node}", members=self.members
            )
            with contextlib.closing(Store.open(disk)) as store:
                yield store

    def received(self, node):
        """Returns how many bytes a node has received of a snapshot."""
        try:
            return (self._directory / f"node-{node}" / RECEIVED).stat().st_size
        except FileNotFoundError:  # the node has given it its final name
            return 0

    def damage_snapshot(self, node):
        """Changes some bytes of a node's newest snapshot; returns its path."""
        path = max((self._directory / f"node-{node}").glob("*.snapshot"))
        with path.open("r+b") as file:
            file.seek(len(VALUE))
            file.write(b"damage")
        return str(path)

    @contextlib.asynccontextmanager
    async def node(self, number):
        node = NodeId(number)
        with self._store(node) as store:
            async with LoopServer(
                store,
                NodeLimits(),
                SETTINGS,
                raft=RAFT,
                peer_port=self._peer_ports[node],
            ) as server:
                yield server
                assert server.failure is None


async def call(server, *arguments):
    reader, writer = await server.connect()
    writer.write(encode_command(*arguments))
    line = (await reader.readline()).rstrip()
    if line.startswith(b"$"):
        line = (await reader.readexactly(int(line[1:]) + 2))[:-2]
    writer.close()
    return line


async def last_applied(server):
    status = msgspec.json.decode(await call(server, "QUORATE.STATUS"))
    return int(status["last_applied"])


@pytest.fixture
def trio(tmp_path):
    return Trio(tmp_path)


async def test_a_transfer_resumes_after_a_broken_link(trio):
    async with trio.node(1) as one, trio.node(2):
        await one.lead(NodeId(2))
        for number in range(KEYS):
            assert await call(one, "SET", f"key-{number}", VALUE) == b"+OK"
        while one.node.status().raft_state_bytes > SETTINGS.max_raft_state:
            await call(one, "PING")
        async with trio.proxy_open(), trio.node(3) as three:
            trio.proxy.break_after(KEYS * len(VALUE) // 2)
            await trio.proxy.broken.wait()
            assert not three.node.raft.snapshot.index
            assert await call(one, "SET", "meanwhile", "value") == b"+OK"
            snapshot = one.node.raft.snapshot
            sizes = [trio.received(3)]
            trio.proxy.is_blocked = False
            goal = await last_applied(one)
            while await last_applied(three) < goal:
                sizes.append(trio.received(3) or sizes[-1])
            assert three.node.raft.snapshot == snapshot, "a newer one came between"
            assert sizes[0] > KEYS * len(VALUE) // 4
            assert sizes == sorted(sizes), "it began anew"
            for key in ("key-0", f"key-{KEYS - 1}"):
                assert await call(three, "GET", key) == VALUE


async def test_a_damaged_snapshot_is_replaced(trio):
    async with trio.node(1) as one, trio.node(2) as two:
        await one.lead(NodeId(2))
        for number in range(KEYS):
            assert await call(one, "SET", f"key-{number}", VALUE) == b"+OK"
        for server in (one, two):
            while server.node.status().raft_state_bytes > SETTINGS.max_raft_state:
                await call(server, "PING")
        path = trio.damage_snapshot(1)
        damaged = one.node.raft.snapshot.index
        async with trio.proxy_open(), trio.node(3) as three:
            goal = await last_applied(one)
            while await last_applied(three) < goal:
                await call(three, "PING")
            assert await call(three, "GET", "key-0") == VALUE
        assert one.node.raft.snapshot.index > damaged
        (warning,) = one.warnings
        assert warning.startswith(f"{path} is damaged at byte ")
