"""A simulated cluster for tests that follow a script.

Servers that end stay down until the test starts them. After each event the invariants of the
simulator are checked, as in its random runs.
"""

import random
from collections import deque

import msgspec

from quorate.kv.query import read
from quorate.node.limits import NodeLimits
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import Member, NodeId
from quorate.raft.settings import Settings
from quorate.replica.settings import SessionLimits, SnapshotSettings
from quorate.testing.simulator.checks.invariants import Invariants
from quorate.testing.simulator.machines.clock import Clock
from quorate.testing.simulator.machines.network import Network, links_between
from quorate.testing.simulator.machines.scheduler import Scheduler, Trace
from quorate.testing.simulator.machines.server import SimulatedServer
from quorate.testing.simulator.machines.snapshot_jobs import AppliedState
from quorate.testing.simulator.machines.stream import Stream
from quorate.testing.simulator.settings import PERFECT, ServerSettings
from quorate.wire.resp_client import ReceivedReply, ReplyLimits, ReplyParser, encode_command

MS = 1_000
SECOND = 1_000_000
RAFT = Settings()
TIMEOUT = RAFT.election_timeout_us
LIMITS = NodeLimits()


def settings(
    *,
    raft=RAFT,
    sessions=SessionLimits(),  # noqa: B008 - it is frozen
    snapshots=SnapshotSettings(),  # noqa: B008 - it is frozen
    segment_size=65_536,
):
    """Returns production's settings, with those that a test changes, and a fast disk."""
    node = NodeSettings(raft=raft, sessions=sessions, snapshots=snapshots, limits=LIMITS)
    return ServerSettings(node=node, sync_us=200, slow_sync=0.0, segment_size=segment_size)


class Call(msgspec.Struct, eq=False):
    """A client's command. Times are virtual microseconds.

    Attributes:
        arguments: of the command.
        begun: when it was sent.
        ended: when its reply arrived; None until then.
        reply: the reply.
    """

    arguments: tuple[bytes | str | int, ...]
    begun: int
    ended: int | None = None
    reply: ReceivedReply = None

    @property
    def is_answered(self):
        return self.ended is not None


class Client:
    """A plain connection to one server; it never connects again."""

    def __init__(self, scheduler, dial):
        self._scheduler = scheduler
        self._parser = ReplyParser(ReplyLimits())
        self._calls = deque()
        self._stream = dial(self)

    def send(self, *arguments):
        """Sends a command without waiting for earlier replies."""
        call = Call(arguments, self._scheduler.now)
        self._calls.append(call)
        self._stream.send_to_server(encode_command(*arguments))
        return call

    def connected(self):
        pass  # `send` does not wait for this

    def connection_lost(self):
        self._calls.clear()

    def data_received(self, data):
        for reply in self._parser.receive(data):
            call = self._calls.popleft()
            call.ended, call.reply = self._scheduler.now, reply


class Cluster:
    """A cluster of simulated servers, with a leader unless `starts` is False.

    Args:
        count: the number of servers.
        settings: of all servers.
        network: how unreliable the network is.
        seed: determines everything that is random.
        starts: whether the servers are started.
        handshakes: whether servers exchange hellos.

    Attributes:
        servers: by id.
    """

    def __init__(
        self,
        count=3,
        *,
        settings=settings(),  # noqa: B008 - it is frozen
        network=PERFECT,
        seed=1,
        starts=True,
        handshakes=False,
    ):
        self.scheduler = Scheduler()
        self.rng = random.Random(seed)
        self.network = Network(self.scheduler, self.rng, network, Trace(self.scheduler))
        self.servers = {}
        members = tuple(
            Member(NodeId(number), client_address=address(number)) for number in range(1, count + 1)
        )
        for member in members:
            self.servers[member.id] = SimulatedServer(
                member,
                members,
                scheduler=self.scheduler,
                network=self.network,
                clock=Clock(self.scheduler, start=SECOND, rate_permille=1000),
                rng=random.Random(self.rng.getrandbits(64)),
                settings=settings,
                peer=self.servers.__getitem__,
                handshakes=handshakes,
            )
        self.invariants = Invariants(list(self.servers.values()))
        if starts:
            for server in self.servers.values():
                server.start()
            self.wait_for_leader()

    # ------------------------------------------------------------------ time

    @property
    def now(self):
        return self.scheduler.now

    def run(self, duration_us):
        self.scheduler.run_until(self.now + duration_us, self.invariants.check)

    def run_until(self, condition, description, *, within_us=5 * SECOND):
        """Runs until a condition holds; fails if that takes longer than `within_us`."""
        end = self.now + within_us
        while not condition():
            assert self.now < end, f"not within {within_us / SECOND:g} s: {description}"
            self.run(MS)

    # ------------------------------------------------------------------ servers

    @property
    def up(self):
        return [server for server in self.servers.values() if server.is_up]

    @property
    def leaders(self):
        """All servers that believe that they lead, by descending term."""
        leading = [server for server in self.up if server.node.raft.is_leader]
        return sorted(leading, key=term_of, reverse=True)

    @property
    def leader(self):
        return self.leaders[0]

    @property
    def followers(self):
        return [server for server in self.up if server is not self.leader]

    def wait_for_leader(self, *candidates, within_us=5 * SECOND):
        """Runs until one of the candidates, or any server, leads and has committed an entry."""

        def has_leader():
            if not self.leaders or (candidates and self.leader not in candidates):
                return False
            return self.leader.node.raft.has_committed_in_term

        self.run_until(has_leader, "there is a leader", within_us=within_us)
        return self.leader

    def links_of(self, *side):
        """Returns the links between some servers and all others, in both directions."""
        ids = {server.id for server in side}
        return links_between(ids, set(self.servers) - ids)

    def wait_for_agreement(self, *excluded, within_us=5 * SECOND):
        """Runs until all running servers have applied the same log, and compares their states."""
        servers = [server for server in self.up if server not in excluded]

        def agree():
            applied = {server.node.state.last_applied for server in servers if server.is_up}
            return len(applied) == 1 and all(server.has_applied_all for server in servers)

        self.run_until(agree, "all have applied the same log", within_us=within_us)
        for server in servers:
            state = server.node.state
            self.invariants.check_state(server.id, AppliedState(state.last_applied, state.digest()))

    # ------------------------------------------------------------------ clients

    def dial(self, address, client):
        """Connects a client of the simulator to the server at an address."""
        server = self.servers[NodeId(int(address.rpartition(":")[2]))]
        return Stream(self.scheduler, self.network, server, client)

    def client(self, server):
        """Returns a new connection to a server."""
        return Client(self.scheduler, lambda client: self.dial(address(server.id), client))

    def wait_for_replies(self, calls):
        self.run_until(lambda: all(call.is_answered for call in calls), "all calls are answered")

    def call(self, server, *arguments, within_us=5 * SECOND):
        """Returns the reply to one command, on a connection of its own."""
        call = self.client(server).send(*arguments)
        self.run_until(lambda: call.is_answered, f"{arguments} is answered", within_us=within_us)
        return call.reply


def address(node):
    return f"server:{node}"


def term_of(server):
    return server.node.raft.current_term


def value_at(server, key):
    """Returns a value from a server's own table, which may be behind."""
    return server.node.state.query(read(b"GET", key))
