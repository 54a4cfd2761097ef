"""The simulator's cluster without delay or faults, steered step by step, for the tests of nodes.

Nothing happens by itself. Tests set the time. `settle` runs the steps of each driver and delivers
messages, unless the test cuts their link, loses them or holds them back. Writes and snapshot work
complete at once, unless the disk is stalled. Clients are raw connections: bytes in, bytes out. As
with the real driver, a client's bytes stay unread while the node is congested.
"""

import random
from collections import Counter, deque

import hiredis
import msgspec

from quorate.codec.peer import decode_message, encode_message
from quorate.node.limits import NodeLimits
from quorate.node.node import Node
from quorate.node.service import TABLE
from quorate.node.settings import NodeSettings
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import Member, NodeId
from quorate.raft.messages import PeerMessage
from quorate.raft.settings import Settings
from quorate.replica.settings import SessionLimits, SnapshotSettings
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.driver import MemoryDriver
from quorate.simulator.machines.network import Network
from quorate.simulator.machines.scheduler import FIRST_UNIX_MS
from quorate.simulator.machines.server import Hardware, SimulatedServer
from quorate.simulator.machines.server_disk import CLUSTER_ID
from quorate.simulator.settings import HEALTHY
from quorate.wire.announcement import LEVELS, RELEASE_PREFIX, Levels
from quorate.wire.clock_message import ClockAnswer
from quorate.wire.peer_hello import Hello

SECOND = 1_000_000
START_MS = FIRST_UNIX_MS
"""The Unix time at which a cluster starts."""
SEGMENT_SIZE = 32 * 1024
"""The size of a log segment, in bytes."""
LEVEL_1 = Levels(1, 1)
"""The feature levels that a node of the first release supports."""
MANY_TURNS = 10_000
"""More rounds than a cluster needs to settle in any of these tests."""


def encode(*arguments):
    """A command as an array of bulk strings."""
    parts = [b"%b" % (a if isinstance(a, bytes) else str(a).encode()) for a in arguments]
    bulks = [b"$%d\r\n%b\r\n" % (len(part), part) for part in parts]
    return b"*%d\r\n%b" % (len(parts), b"".join(bulks))


class Packet(msgspec.Struct, frozen=True):
    """A message on its way."""

    sender: NodeId
    to: NodeId
    message: PeerMessage


class HeldNetwork(Network):
    """Has no latency, and keeps each message in `packets` until the cluster hands it over."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.packets = []

    def send(self, sender, to, message, _deliver):
        self.packets.append(Packet(sender, to, message))

    def latency(self):
        return 0

    def take(self):
        """Removes and returns the packets that are under way."""
        packets, self.packets = self.packets, []
        return packets


class Client:
    """One connection, as the bytes at its far end."""

    def __init__(self, server, address=""):
        self.id = server.driver.open_connection(self, address)
        self.server = server
        self.is_closed = False
        self.unread = deque()
        """Chunks that the server has not read, because it is congested."""
        self.unsent = 0
        """Bytes of replies that wait at the server until the client reads."""
        self._received = bytearray()
        self._piles_up = False

    def send(self, *arguments):
        """Sends one command; the server reads it when it is not congested."""
        self.send_raw(encode(*arguments))

    def send_raw(self, *pieces):
        """Sends bytes, each piece as one chunk."""
        self.unread.extend(pieces)
        self.server.has_input = True

    def finish(self):
        """Sends no more, but still listens."""
        self.server.read_clients()
        self.server.node.gateway.clients.finish_connection(self.id)
        self.server.has_input = True

    def close(self):
        """Closes the connection."""
        self.is_closed = True
        self.unread.clear()
        if self.id in self.server.clients:
            self.server.driver.close_connection(self.id)

    close_when_sent = close

    def stop_reading(self):
        """Stops reading, with one byte of earlier replies still unread."""
        self.let_replies_pile_up()
        self._leave_unsent(1)

    def let_replies_pile_up(self):
        """Stops reading before the next reply."""
        self._piles_up = True

    def read_on(self, size):
        """Reads this many bytes of the unread replies."""
        self._leave_unsent(self.unsent - size)

    def go_on_reading(self):
        """Reads all replies again."""
        self._piles_up = False
        self._leave_unsent(0)

    def _leave_unsent(self, size):
        self.unsent = size
        self.server.node.gateway.clients.client_unsent(self.id, size, self.server.now)
        self.server.has_input = True

    def take(self):
        """Returns the bytes received since the last call."""
        received, self._received = bytes(self._received), bytearray()
        return received

    def take_replies(self):
        """Returns the replies since the last call, parsed: an error is a `hiredis.ReplyError`."""
        reader = hiredis.Reader(notEnoughData=StopIteration)
        reader.feed(self.take())
        replies = list(iter(reader.gets, StopIteration))
        assert not reader.has_data(), "replies are whole"
        return replies

    def send_to_client(self, data):
        """Receives what the server has sent."""
        assert not self.is_closed, "nothing comes after the end"
        self._received += data
        if self._piles_up:
            self._leave_unsent(self.unsent + len(data))


class Server(SimulatedServer):
    """A server that is its own `Timing`: each step of its driver runs when a test calls for it."""

    def __init__(self, cluster, member, founders):
        super().__init__(
            member,
            founders,
            Hardware(clock_start_us=cluster.now, rng=cluster.rng),
            scheduler=cluster.scheduler,
            network=cluster.network,
            settings=cluster.settings,
            servers=cluster.servers,
        )
        self.has_input = True
        """Whether anything has arrived since its last turn."""
        self.writes_are_stalled = False
        self.snapshots_are_stalled = False
        self.largest_output = 0
        """The most bytes of replies to one client in one turn so far."""
        self.largest_turn = 0
        """The most bytes of replies to all clients in one turn so far."""
        self.resident_bytes = 0
        self.audit = []
        """The lines of its audit log."""
        self._cluster = cluster

    def _new_driver(self, store):
        """Returns a driver without checks of the disk, because tests change its files."""
        cluster = self._cluster
        self._announced = cluster.service.announced
        node = Node(
            store.identity,
            durable=store.take_durable_state(),
            rng=cluster.rng,
            now=self.now,
            settings=cluster.node_settings,
            info=NodeInfo(
                client_address=f"client:{self.id}",
                peer_address=f"peer:{self.id}",
                cluster_id=CLUSTER_ID,
                pid=self.id + 4000,
                read_monotonic_us=lambda: cluster.now,
                version="1.2.3",
                started_ms=self.clock.unix_ms,
                memory_bytes=cluster.memories.get(self.id, 0),
                measure_memory=lambda: self.resident_bytes,
            ),
            raft_state_bytes=store.raft_state_bytes,
            users=store.users,
            quarantine=store.quarantine,
            timer=cluster.timer,
            service=cluster.service,
        )
        node.replica.allow_offers(are_allowed=cluster.has_offers)
        return MemoryDriver(node, store, self.clock, self._transmit)

    def _new_timing(self, _driver):
        return self

    def schedule_turn(self):
        self.has_input = True

    def message_received(self, _message):
        self.schedule_turn()

    def schedule_alarm(self):
        """Does nothing: the cluster asks each node for its deadline."""

    @property
    def now(self):
        """Its clock, in microseconds."""
        return self._scheduler.now

    @property
    def store(self):
        return self.driver.store

    @property
    def clients(self):
        """Its clients, by connection id."""
        return self.driver.sockets if self.is_up else {}

    def greet(self, other, client_address=""):
        """Delivers this server's hello to another server."""
        hello = Hello(
            cluster_id=CLUSTER_ID,
            sender=self.id,
            to=other.id,
            data_id=self.disk.data_id,
            boot=1,
            client_address=client_address,
            levels=self.node.level.levels,
            features=(*self._cluster.features, RELEASE_PREFIX + self.node.overview.info.version),
            date_ms=self.clock.unix_ms,
            memory_bytes=self.node.overview.info.memory_bytes,
            machine=self._announced,
        )
        other.node.peer_announced(hello, other.clock.unix_ms, other.now)
        other.has_input = True

    def connect(self, address=""):
        """Connects a new client."""
        self.has_input = True
        return Client(self, address)

    def read_clients(self):
        """Reads what clients have sent, from each until it is congested."""
        for client in list(self.clients.values()):
            while client.unread and not self.node.gateway.clients.is_congested(client.id):
                self.node.gateway.clients.client_data(client.id, client.unread.popleft(), self.now)

    def wake(self):
        """Handles a timer that is due."""
        self.node.replica.wake(self.now)
        self.has_input = True

    def receive(self, packet):
        """Handles a message."""
        self.received(packet.sender, decode_message(encode_message(packet.message)))

    def turn(self):
        """Runs one turn of the driver if there is a reason."""
        if not self.has_input:
            return
        self.read_clients()
        driver = self.driver
        was_writing = driver.write is not None
        if not driver.run_urgent():
            self.has_input = False
            self._measure(driver.run_turn())
            self.has_input |= any(
                client.unread and not self.node.gateway.clients.is_congested(client.id)
                for client in self.clients.values()
            )
        if driver.write is not None and not was_writing:
            self.node.meter.sync_began(driver.write, self.now)

    def _measure(self, ready):
        self.audit += ready.audit
        if ready.answered:
            self.node.meter.replies_sent(ready.answered, self.now)
        if ready.replies:
            bytes_to = Counter()
            for number, data in ready.replies:
                bytes_to[number] += len(data)
            self.largest_output = max(self.largest_output, *bytes_to.values())
            self.largest_turn = max(self.largest_turn, bytes_to.total())

    def work_on_snapshots(self):
        """Does the next disk task for snapshots or backups; returns whether there was one."""
        if not self.driver.disk_tasks:
            return False
        self.driver.run_disk_task()
        self.driver.report_disk_task()
        self.has_input = True
        return True

    def complete_write(self):
        """Makes the write under way durable, which a crash would lose; False if there is none."""
        if self.driver.write is None:
            return False
        if self.store.needs_next_segment:
            self.store.prepare_next_segment()
        self.driver.append()
        self.node.meter.sync_ended(self.now)
        self.driver.sync()
        if self.store.has_dead_segments:
            self.store.remove_dead_segments()
        self.has_input = True
        return True


class Cluster(SimulatedCluster):
    """Several running nodes, the network between them, and their clients.

    Args:
        size: the nodes have the ids 1 to `size`.
        limits: the limits of each node.
        session_limits: the replicated limits of sessions.
        settings: the Raft settings.
        snapshots: when and how fast snapshots are taken.
        seed: determines the election timeouts.
        levels: the feature levels that all nodes support.
        admin_password: the password that all nodes start with.
        memories: the bytes of memory that each node may use, by id; unknown by default.
        timer: ends the slices of long commands; without one, they do not pause.
        features: the features that all nodes announce.
        has_offers: whether followers get commit offers. Without them, a follower always waits for
            the leader's answer, as in a cluster of five.
        service: what the nodes replicate.
    """

    def __init__(  # noqa: PLR0913 - keywords with defaults
        self,
        size=3,
        *,
        limits=None,
        session_limits=None,
        settings=None,
        snapshots=None,
        seed=0,
        levels=LEVELS,
        admin_password=None,
        memories=None,
        timer=None,
        features=(),
        has_offers=False,
        service=TABLE,
    ):
        self.service = service
        self.features = features
        self.has_offers = has_offers
        self.memories = memories or {}
        self.timer = timer
        self.node_settings = NodeSettings(
            raft=settings or Settings(),
            sessions=session_limits or SessionLimits(),
            snapshots=snapshots or SnapshotSettings(),
            limits=limits or NodeLimits(),
            levels=levels,
            admin_password=admin_password,
        )
        """The settings that a node gets at its next start."""
        self.held = []
        self.cut = set()
        """The directions, (sender, receiver), in which nothing gets through."""
        self.loses = lambda _: False
        """Decides whether a packet is lost."""
        self.holds = lambda _: False
        """Decides whether a packet waits in `held` until `release`."""
        small_segments = msgspec.structs.replace(HEALTHY, segment_size=SEGMENT_SIZE)
        super().__init__(size, rng=random.Random(seed), settings=small_segments)
        for server in self.servers.values():
            self.restart(server)

    def _member(self, node):
        return Member(node, f"peer:{node}", f"client:{node}")

    def _new_network(self, faults, watcher):
        return HeldNetwork(self.scheduler, self.rng, faults, self.trace, watcher)

    def _new_server(self, member, founders):
        return Server(self, member, founders)

    @SimulatedCluster.now.setter
    def now(self, now):
        self.scheduler.now = now

    @property
    def down(self):
        """The ids of the servers that do not run."""
        return {node for node, server in self.servers.items() if not server.is_up}

    def add(self, node):
        """Starts a server with an empty disk, which is not a member."""
        server = super().add(node)
        self.restart(server)
        return server

    # ------------------------------------------------------------------ what moves

    def collect(self):
        """Runs one turn of each server; returns whether any of them did something."""
        moved = False
        for server in self.up:
            deadline = server.node.deadline(self.now)
            server.has_input |= deadline is not None and deadline <= self.now
            moved |= server.has_input
            server.turn()
            if not server.writes_are_stalled:
                moved |= server.complete_write()
            if not server.snapshots_are_stalled:
                moved |= server.work_on_snapshots()
        return moved

    def hand_over(self, packet):
        """Delivers one packet, if its receiver runs."""
        self[packet.to].receive(packet)

    def settle(self):
        """Runs everything that needs no time to pass."""
        for _ in range(MANY_TURNS):
            moved = self.collect()
            packets = self.network.take()
            for packet in packets:
                if (packet.sender, packet.to) in self.cut or self.loses(packet):
                    continue
                if self.holds(packet):
                    self.held.append(packet)
                else:
                    self.hand_over(packet)
            if not (moved or packets):
                return
        raise AssertionError("the cluster does not come to rest")

    def step(self, microseconds=0):
        """Lets time pass, and then runs one turn of each server and delivers its messages."""
        self.now += microseconds
        for server in self.up:
            server.wake()
        self.collect()
        for packet in self.network.take():
            if (packet.sender, packet.to) not in self.cut:
                self.hand_over(packet)

    def take_held(self):
        """Removes and returns the packets that were held back."""
        held, self.held = self.held, []
        return held

    def release(self):
        """Delivers the packets that were held back, and holds back no more."""
        self.holds = lambda _: False
        self.network.packets[:0] = self.take_held()
        self.settle()

    def run(self, microseconds):
        """Lets time pass. Each server handles its timers when they are due."""
        end = self.now + microseconds
        self.settle()
        while True:
            deadlines = {server: server.node.deadline(self.now) for server in self.up}
            due = min((time for time in deadlines.values() if time is not None), default=None)
            if due is None or due > end:
                break
            self.now = due
            for server, deadline in deadlines.items():
                if deadline == due:
                    server.wake()
            self.settle()
        self.now = end

    def read_clocks(self):
        """Does what `server.peers.queries` does. Followers learn the Unix time only this way."""
        for asking in self.up:
            for asked in self.up:
                date_ms = asked.node.level.dates.date_as_leader(self.now) or 0
                answer = ClockAnswer(self.now, asked.clock.unix_ms, date_ms)
                asking.node.level.dates.answered(asked.id, answer, self.now)

    def run_until_led(self):
        """Lets time pass until all running servers know one leader, and it can serve."""
        for _ in range(200):
            known = {server.node.raft.leader for server in self.up}
            (leader, *others) = known
            if not others and leader is not None and leader not in self.down:
                return self[leader]
            self.run(SECOND // 20)
        raise AssertionError("no leader")

    # ------------------------------------------------------------------ faults

    def isolate(self, *nodes):
        """Cuts these servers off from the others, not from each other."""
        for one in nodes:
            for other in self.servers.keys() - set(nodes):
                self.cut |= {(one, other), (other, one)}

    def run_until_shed(self, server):
        """Lets a server find out that it cannot serve. Later connections stay for a while."""
        server.connect().send("GET", "no such key")
        for _ in range(200):
            self.run(SECOND // 20)
            if server.node.overview.serving.reason_not_to_serve:
                return
        raise AssertionError("it serves")

    def heal(self):
        """Repairs all links and disks."""
        cut, self.cut = self.cut, set()
        for sender, receiver in cut:
            if not {sender, receiver} & self.down:
                self[sender].greet(self[receiver])
        self.loses = lambda _: False
        for server in self.up:
            server.writes_are_stalled = server.snapshots_are_stalled = False
        self.release()

    def crash(self, server):
        """Crashes a server. The others notice that its links are lost."""
        for client in server.clients.values():
            client.is_closed = True
        server.kill(power=False)
        self._report_links()

    def restart(self, server):
        """Starts a server from its disk, and lets it exchange hellos with the others."""
        server.start()
        assert server.is_up, server.failure
        for other in self.up:
            if other is not server and (server.id, other.id) not in self.cut:
                server.greet(other)
                other.greet(server)
        self._report_links()

    def reboot(self, server):
        self.crash(server)
        self.restart(server)

    def set_clock_errors(self, errors_ms):
        """Sets how far the wall clocks are ahead, by node; the others are exact."""
        for node, server in self.servers.items():
            server.clock.unix_error_ms = errors_ms.get(node, 0)

    def _report_links(self):
        self.scheduler.run_until(self.now, lambda: None)
