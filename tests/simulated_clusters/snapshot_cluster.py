"""A cluster of three with a large state, whose clients keep writing while servers lose power."""

import random

from tests.simulated_clusters.cluster import MS, value_at

from quorate.client.core.settings import ClerkSettings
from quorate.kv.reads import read
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import NodeId
from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings
from quorate.simulator.checks.history import History
from quorate.simulator.cluster import SimulatedCluster, address_of
from quorate.simulator.settings import ClientSettings, ServerSettings
from quorate.verification.swarm.workloads.appends import LargeValuesClient, PlainClient
from quorate.verification.swarm.workloads.base import ClientSetup

LARGE_VALUES = 4
"""With as many large values, a snapshot has several sections and is sent in several pieces."""
VICTIM = NodeId(3)
SETTINGS = ServerSettings(
    node=NodeSettings(
        raft=Settings(max_chunk_bytes=50_000),
        snapshots=SnapshotSettings(max_raft_state=100_000, part_bytes=1, retry_us=50 * MS),
    ),
    sync_us=200,
    slow_sync=0.0,
    segment_size=65_536,
)
WRITER = ClientSettings(
    reads=0.2, pause_us=250 * MS, deadlines=0.0, pipeline=5, clerk=ClerkSettings()
)
BUSY_WRITER = ClientSettings(
    reads=0.0, pause_us=10 * MS, deadlines=0.0, pipeline=1_000, clerk=ClerkSettings()
)


class SnapshotCluster(SimulatedCluster):
    """Restarts servers that have ended, and checks the history of its clients in the end."""

    def __init__(self, *, seed=1, settings=SETTINGS, count=3):
        super().__init__(count, settings=settings, rng=random.Random(seed))
        self.start()
        self.history = History()
        self.clients = []

    # ------------------------------------------------------------------ clients

    def add_clients(self, victim):
        """Adds two clients that write anywhere, and one that writes large values to the others."""
        everywhere = [address_of(node) for node in self.servers]
        for number in range(2):
            self._add_writer(b"writer-%d" % number, everywhere, WRITER)
        self.add_large_values(
            [address_of(node) for node in self.servers if node != victim.id],
            min_bytes=40_000,
            max_bytes=70_000,
            keys=LARGE_VALUES,
        )

    def add_busy_client(self, server):
        """Adds a client that writes many small entries to one server."""
        return self._add_writer(b"busy", [address_of(server.id)], BUSY_WRITER)

    def add_large_values(self, servers, **options):
        return self._add(LargeValuesClient(self._setup(servers), **options))

    def _add_writer(self, name, servers, settings):
        return self._add(PlainClient(self._setup(servers), name, self.history, settings))

    def _setup(self, servers):
        return ClientSetup(servers, self.dial, self.scheduler, self.rng)

    def _add(self, client):
        self.clients.append(client)
        client.start()
        return client

    # ------------------------------------------------------------------ time

    def run(self, duration_us):
        """Runs for a while; servers that have ended are restarted every 20 ms."""
        end = self.now + duration_us
        while self.now < end:
            super().run(min(end - self.now, 20 * MS))
            for server in self.servers.values():
                if not server.is_up:
                    server.start()

    def try_until(self, condition, *, within_ms=3_000):
        """Runs until a condition holds or the time is over, for the victim may have lost power."""
        end = self.now + within_ms * MS
        while not condition() and self.now < end:
            self.run(20 * MS)

    # ------------------------------------------------------------------ the victim

    def is_left_behind(self, victim, *, has_own_entries=False):
        """Whether the other servers have dropped entries that the victim lacks."""
        others = [server.node.raft for server in self.up if server is not victim]
        if victim.node is None:
            return False
        raft = victim.node.raft
        last = raft.commit_index if has_own_entries else raft.last_index
        return min(other.log_start.index for other in others) > last

    def is_large(self, victim):
        """Whether the victim's next snapshot will have several sections."""
        if victim.node is None:
            return False
        keys = tuple(b"large-%d" % number for number in range(LARGE_VALUES))
        has_all = victim.node.state.query(read(b"EXISTS", *keys)) == LARGE_VALUES
        return has_all and victim.node.status().snapshot_taking is None

    @property
    def last_index(self):
        return max(server.node.raft.last_index for server in self.up)

    # ------------------------------------------------------------------ the end

    def check(self):
        """Stops the clients, and checks that all calls end, and all servers have equal states."""
        for client in self.clients:
            client.stop()
        self.run_until(lambda: all(client.is_idle for client in self.clients), "all calls end")
        self.wait_for_agreement()
        server = self.up[0]
        self.history.check({key: value_at(server, key) or b"" for key in self.history.keys})


def has_applied(server, index):
    return server.node is not None and server.node.state.last_applied >= index
