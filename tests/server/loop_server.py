"""A server's parts on the event loop of a test, over real sockets and a real directory."""

import asyncio
import random
import socket
import tempfile

from quorate.node.limits import NodeLimits
from quorate.node.node import Node
from quorate.node.settings import NodeSettings
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import Member, NodeId
from quorate.raft.messages import TimeoutNow
from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.server.clients.connection import ClientProtocol
from quorate.server.clients.spool import SpoolSpace
from quorate.server.disk.log_writer import LogWriter
from quorate.server.disk.snapshot_worker import SnapshotWorker
from quorate.server.driver import Driver
from quorate.server.peers.links import PeerLinks
from quorate.wire.peer_hello import Hello

QUICK = Settings(election_timeout_us=100_000, heartbeat_interval_us=20_000)
ONLY = Member(NodeId(1))


class WatchedDisk:
    """A disk that calls the test before it syncs, writes, preallocates or removes a file.

    The test may take its time there, or raise what a disk raises.
    """

    def __init__(self, disk):
        self.before_sync = lambda: None
        self.before_write = lambda: None
        self.before_preallocate = lambda: None
        self.before_remove = lambda _name: None
        self._disk = disk

    def location(self, name):
        return self._disk.location(name)

    def names(self):
        return self._disk.names()

    def create(self, name):
        return _WatchedFile(self, self._disk.create(name))

    def open(self, name):
        return _WatchedFile(self, self._disk.open(name))

    def rename(self, old, new):
        self._disk.rename(old, new)

    def remove(self, name):
        self.before_remove(name)
        self._disk.remove(name)

    def sync_directory(self):
        self._disk.sync_directory()


class _WatchedFile:
    def __init__(self, disk, file):
        self._disk = disk
        self._file = file

    @property
    def size(self):
        return self._file.size

    def read_all(self):
        return self._file.read_all()

    def read_at(self, offset, length):
        return self._file.read_at(offset, length)

    def write_at(self, offset, data):
        self._disk.before_write()
        self._file.write_at(offset, data)

    def truncate(self, size):
        self._file.truncate(size)

    def preallocate(self, size, **options):
        self._disk.before_preallocate()
        self._file.preallocate(size, **options)

    def sync(self):
        self._disk.before_sync()
        self._file.sync()

    def close(self):
        self._file.close()


class LoopServer:
    """A node on the event loop of the test, put together as `RunningNode` does it.

    Args:
        store: its data directory.
        limits: as in `NodeSettings`, like the next two.
        snapshots: when it takes snapshots.
        raft: its timeouts.
        peer_port: where it listens for other servers; None if there are none.

    Attributes:
        failure: what ended it, if it has failed.
        has_failed: set when it has failed.
        warnings: what it has logged as warnings.
    """

    def __init__(self, store, limits=None, snapshots=None, *, raft=QUICK, peer_port=None):
        self.failure = None
        self.has_failed = asyncio.Event()
        self.warnings = []
        self._store = store
        self._settings = NodeSettings(
            raft=raft,
            limits=limits or NodeLimits(),
            snapshots=snapshots or SnapshotSettings(),
        )
        self._peer_port = peer_port

    async def __aenter__(self):
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: self._fail(context["exception"]))
        identity = self._store.identity
        rng = random.Random(identity.node)
        self.node = Node(
            identity,
            durable=self._store.take_durable_state(),
            rng=rng,
            now=monotonic_us(),
            settings=self._settings,
            raft_state_bytes=self._store.raft_state_bytes,
            info=NodeInfo(started_ms=wall_clock_ms()),
        )
        self._log = LogWriter(
            self._store, loop, on_failure=self._fail, on_warning=self.warnings.append
        )
        hello = Hello(
            cluster_id=identity.cluster_id,
            sender=identity.node,
            to=None,
            data_id=identity.data_id,
            boot=identity.boot,
            client_address="",
            levels=self.node.level.levels,
        )
        self._links = PeerLinks(hello, self.node.raft.membership, store=self._store, rng=rng)
        self._snapshots = SnapshotWorker(
            self._store.snapshots, loop, on_failure=self._fail, on_warning=self.warnings.append
        )
        self._driver = Driver(
            self.node, loop, peers=self._links, log=self._log, snapshots=self._snapshots
        )
        self._log.start(self._driver.written)
        self._snapshots.start(self._driver)
        if self._peer_port is not None:
            listening = socket.create_server(("127.0.0.1", self._peer_port))
        self._links.start(self._driver)
        self.spools = SpoolSpace(tempfile.gettempdir(), self._settings.limits, self._fail)
        self._server = await loop.create_server(
            lambda: ClientProtocol(self._driver.clients, self.spools), "127.0.0.1", 0
        )
        self.port = self._server.sockets[0].getsockname()[1]
        if self._peer_port is not None:
            self._peer_server = await loop.create_server(
                self._links.incoming_protocol, sock=listening
            )
        self._driver.start()
        return self

    async def __aexit__(self, *_):
        self._driver.stop()
        self._server.close()
        if self._peer_port is not None:
            self._peer_server.close()
        await self._links.close()
        self._log.close()
        self.spools.close()
        self._snapshots.close()

    async def lead(self, *voters):
        """Makes this node the first leader once it reaches these, however long its timeout is."""
        linked = set()
        while not linked.issuperset(voters):
            await asyncio.sleep(0.01)
            linked = {link.to for link in self.node.status().links if link.is_up}
        self._driver.received(voters[0], [TimeoutNow(id=1, term=self.node.raft.current_term)])
        while not self.node.raft.is_leader:  # noqa: ASYNC110 - the node does not report it
            await asyncio.sleep(0.01)

    async def connect(self):
        return await asyncio.open_connection("127.0.0.1", self.port)

    def _fail(self, error):
        if self.failure is None and not isinstance(error, ConnectionError):
            self.failure = error
            self.has_failed.set()
            self._driver.stop()
