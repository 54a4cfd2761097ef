"""An in-memory cluster, for scripted tests and for random runs.

By default nothing fails: the network loses nothing, and clocks are exact. A server that has stopped
is not restarted. Either a test controls the cluster directly, or `World` derives the settings and
faults from a seed. The invariants are checked after each event.

    cluster = SimulatedCluster()
    cluster.start()
    cluster.call(cluster.leader, "SET", "k", "v")
    cluster.leader.kill(power=True)
    assert cluster.call(cluster.wait_for_leader(), "GET", "k") == b"v"
"""

import random
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import ClassVar

import msgspec

from quorate.raft.configuration import Member, NodeId
from quorate.simulator.checks.invariants import Invariants
from quorate.simulator.machines.network import (
    ClientStream,
    Dial,
    Link,
    Network,
    StreamClient,
    Watcher,
    links_between,
)
from quorate.simulator.machines.scheduler import Scheduler, Trace
from quorate.simulator.machines.server import Hardware, SimulatedServer
from quorate.simulator.machines.server_disk import AppliedState
from quorate.simulator.settings import HEALTHY, PERFECT, NetworkFaults, ServerSettings, fork
from quorate.simulator.violations import LivenessError
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command

SECOND_US = 1_000_000
_WAIT_US = 5 * SECOND_US
"""The default timeout of the methods that wait."""
_POLL_US = 1_000


def address_of(node: int) -> str:
    """Returns the address at which clients reach a server."""
    return f"server:{node}"


class SentCommand(msgspec.Struct, eq=False):
    """A command and its reply. Times are virtual microseconds."""

    arguments: tuple[bytes | str | int, ...]
    begun: int
    ended: int | None = None
    """When the reply arrived. While this is None, `reply` is meaningless."""
    reply: ReceivedReply = None

    @property
    def is_answered(self) -> bool:
        return self.ended is not None


class ManualClient:
    """A plain connection on which a test sends individual commands. It never reconnects."""

    def __init__(self, scheduler: Scheduler, dial: Callable[[StreamClient], ClientStream]) -> None:
        self._scheduler = scheduler
        self._parser = ReplyParser()
        self._unanswered: deque[SentCommand] = deque()
        self._stream = dial(self)

    def send(self, *arguments: bytes | str | int) -> SentCommand:
        """Sends a command without waiting for earlier replies."""
        command = SentCommand(arguments, self._scheduler.now)
        self._unanswered.append(command)
        self._stream.send_to_server(encode_command(*arguments))
        return command

    def connected(self) -> None:
        """Does nothing: `send` does not wait for the connection."""

    def connection_lost(self) -> None:
        self._unanswered.clear()

    def data_received(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            command = self._unanswered.popleft()
            command.ended, command.reply = self._scheduler.now, reply


class SimulatedCluster:
    """Servers with the ids 1 to `size`, the network between them, and virtual time.

    Args:
        size: the number of initial members. They are not started yet.
        rng: the source of all randomness. The default has a fixed seed.
        handshakes: whether servers exchange hellos and may reject each other, as in production.
            Membership changes require this.
        draw_hardware: returns the clock and the speed of a new server; an exact clock by default.
    """

    server_class: ClassVar[type[SimulatedServer]] = SimulatedServer

    def __init__(
        self,
        size: int = 3,
        *,
        rng: random.Random | None = None,
        settings: ServerSettings = HEALTHY,
        network: NetworkFaults = PERFECT,
        handshakes: bool = False,
        draw_hardware: Callable[[NodeId], Hardware] | None = None,
        watcher: Watcher | None = None,
    ) -> None:
        self.rng = rng or random.Random(1)
        self.settings = settings
        self.scheduler = Scheduler()
        self.trace = Trace(self.scheduler)
        self.network = self._new_network(network, watcher)
        self.servers: dict[NodeId, SimulatedServer] = {}
        self._handshakes = handshakes
        self._draw_hardware = draw_hardware or self._exact_hardware
        founders = tuple(self._member(NodeId(number)) for number in range(1, size + 1))
        for member in founders:
            self.servers[member.id] = self._new_server(member, founders)
        self.in_use = list(self.servers.values())
        """The servers that the invariants cover.

        The list starts with the initial members. A caller that starts another server appends it.
        """
        self.invariants = Invariants(self.in_use)

    def add(self, node: int) -> SimulatedServer:
        """Adds a server with an empty disk. It is not a member, and is not started yet."""
        member = self._member(NodeId(node))
        server = self.servers[member.id] = self._new_server(member, ())
        return server

    def start(self) -> None:
        """Starts the initial members, and runs until they have a leader."""
        for server in self.in_use:
            server.start()
        self.wait_for_leader()

    def _member(self, node: NodeId) -> Member:
        return Member(node, client_address=address_of(node))

    def _exact_hardware(self, _node: NodeId) -> Hardware:
        return Hardware(clock_start_us=SECOND_US, rng=fork(self.rng))

    def _new_network(self, faults: NetworkFaults, watcher: Watcher | None) -> Network:
        return Network(self.scheduler, self.rng, faults, self.trace, watcher)

    def _new_server(self, member: Member, founders: tuple[Member, ...]) -> SimulatedServer:
        return self.server_class(
            member,
            founders,
            self._draw_hardware(member.id),
            scheduler=self.scheduler,
            network=self.network,
            settings=self.settings,
            servers=self.servers,
            handshakes=self._handshakes,
        )

    # ------------------------------------------------------------------ servers

    def __getitem__(self, node: int) -> SimulatedServer:
        return self.servers[NodeId(node)]

    def server_at(self, address: str) -> SimulatedServer:
        return self[int(address.rpartition(":")[2])]

    @property
    def addresses(self) -> list[str]:
        """The client addresses of all servers."""
        return [address_of(node) for node in self.servers]

    @property
    def up(self) -> list[SimulatedServer]:
        """The running servers."""
        return [server for server in self.servers.values() if server.is_up]

    @property
    def has_lost_first_level(self) -> bool:
        """Whether the first leader's no-op has survived without the level entry that follows it.

        Only then may a new cluster need an operator to raise its level.
        """
        log = self.invariants.log
        return len(log) > 1 and log[0].term != log[1].term

    @property
    def leaders(self) -> list[SimulatedServer]:
        """All servers that act as leaders, by descending term."""
        leading = [server for server in self.up if server.raft.is_leader]
        return sorted(leading, key=lambda server: server.raft.current_term, reverse=True)

    @property
    def leader(self) -> SimulatedServer:
        """The leader with the highest term."""
        return self.leaders[0]

    @property
    def followers(self) -> list[SimulatedServer]:
        """All running servers except the leader, ordered by id."""
        leader = self.leader
        return [server for server in self.up if server is not leader]

    def links_of(self, *side: SimulatedServer) -> list[Link]:
        """Returns the links between some servers and all others, in both directions."""
        ids = {server.id for server in side}
        return links_between(ids, set(self.servers) - ids)

    # ------------------------------------------------------------------ time

    @property
    def now(self) -> int:
        """The present time, in virtual microseconds."""
        return self.scheduler.now

    def run(self, duration_us: int) -> None:
        """Runs the simulation for `duration_us` of virtual time.

        Raises:
            InvariantError: an invariant is violated.
        """
        self.scheduler.run_until(self.now + duration_us, self.invariants.check)

    def run_until(
        self, condition: Callable[[], object], description: str, *, within_us: int = _WAIT_US
    ) -> None:
        """Runs until a condition holds.

        Raises:
            LivenessError: it does not hold within `within_us`.
        """
        end = self.now + within_us
        while not condition():
            if self.now >= end:
                raise LivenessError(f"not within {within_us / SECOND_US:g} s: {description}")
            self.run(_POLL_US)

    def wait_for_leader(
        self, *candidates: SimulatedServer, within_us: int = _WAIT_US
    ) -> SimulatedServer:
        """Runs until one of the candidates, or any server, leads and has committed an entry."""

        def has_leader() -> bool:
            if not self.leaders or (candidates and self.leader not in candidates):
                return False
            return self.leader.raft.has_committed_in_term

        self.run_until(has_leader, "there is a leader", within_us=within_us)
        return self.leader

    def wait_for_agreement(self, *excluded: SimulatedServer, within_us: int = _WAIT_US) -> None:
        """Runs until all running servers have applied the same log, and compares their states."""
        servers = [server for server in self.up if server not in excluded]

        def agree() -> bool:
            have_applied = all(server.has_applied_all for server in servers)
            return have_applied and len({server.raft.last_index for server in servers}) == 1

        self.run_until(agree, "all have applied the same log", within_us=within_us)
        self.compare_states(servers)

    def compare_states(self, servers: list[SimulatedServer]) -> None:
        """Checks that running servers have equal states if they have applied the same entries."""
        for server in servers:
            assert server.node is not None
            self.invariants.check_state(server.id, AppliedState.of(server.node))

    # ------------------------------------------------------------------ clients

    def dial(self, address: str, client: StreamClient) -> ClientStream:
        return ClientStream(self.scheduler, self.network, self.server_at(address), client)

    def dial_from(self, zone: int, dial: Dial | None = None) -> Dial:
        """Returns a variant of `dial`, by default the cluster's own, for a client in a zone."""

        def dial_from_zone(address: str, client: StreamClient) -> ClientStream:
            stream = (dial or self.dial)(address, client)
            stream.distance_us = self.network.distance_between(zone, self.server_at(address).id)
            return stream

        return dial_from_zone

    def client(self, server: SimulatedServer) -> ManualClient:
        """Returns a new connection to a server."""
        return ManualClient(self.scheduler, partial(self.dial, address_of(server.id)))

    def wait_for_replies(self, commands: list[SentCommand]) -> None:
        self.run_until(lambda: all(each.is_answered for each in commands), "all calls are answered")

    def call(
        self, server: SimulatedServer, *arguments: bytes | str | int, within_us: int = _WAIT_US
    ) -> ReceivedReply:
        """Sends one command on a new connection, and returns the reply."""
        sent = self.client(server).send(*arguments)
        self.run_until(lambda: sent.is_answered, f"{arguments} is answered", within_us=within_us)
        return sent.reply
