"""A small cluster for the tests of whole nodes: real nodes, with disks and a network in memory.

Nothing happens by itself. Tests set the time. `settle` delivers messages, unless the test cuts
their link, loses them or holds them back. Writes and snapshot work complete at once, unless the
disk is stalled. Clients are raw connections: bytes in, bytes out. As with a real driver, a client's
bytes stay unread while the node is congested. Only the public interface of the node is used.
"""

from __future__ import annotations

import random
import re
from collections import Counter, deque
from functools import partial

import hiredis
import msgspec

from quorate.codec.peer import decode_message, encode_message
from quorate.node.backup_jobs import BackupFailed, BackupJobs
from quorate.node.limits import NodeLimits
from quorate.node.node import Node
from quorate.node.settings import NodeSettings
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import Member, NodeId
from quorate.raft.messages import PeerMessage
from quorate.raft.settings import Settings
from quorate.replica.settings import SessionLimits, SnapshotSettings
from quorate.storage.errors import CorruptionError, DiskFullError
from quorate.storage.snapshots import read_chunk, write_chunk
from quorate.storage.store import Store
from quorate.testing.simulator.machines.memory_disk import MemoryDisk
from quorate.wire.announcement import LEVELS, UNANNOUNCED_LEVELS
from quorate.wire.peer_hello import Hello

SECOND = 1_000_000
START_MS = 1_700_000_000_000
"""The date when a cluster begins."""
SEGMENT_SIZE = 32 * 1024
"""Of the log on the disk."""
LEVEL_1 = UNANNOUNCED_LEVELS
"""What a node of the first release knows."""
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


class Disk:
    """A real store on a disk in memory, the one write that is not yet durable, and snapshot work.

    A write is durable as a whole or not at all. A crash loses a write under way.
    """

    def __init__(self, me, members):
        self.files = MemoryDisk()
        self.pending = None
        self.is_stalled = False
        self.snapshot_work = deque()
        """Snapshot work to do, in order. Each item returns messages to send."""
        self.snapshots_are_stalled = False
        self.store: Store
        Store.initialize(
            self.files,
            cluster_id="cluster",
            node=me,
            data_id=f"data-{me}",
            members=members,
            segment_size=SEGMENT_SIZE,
        )

    def open(self):
        """Returns the durable state, from which a server starts."""
        self.pending = None
        self.snapshot_work.clear()
        self.store = Store.open(self.files, segment_size=SEGMENT_SIZE)
        return self.store.take_durable_state()

    def complete(self):
        """Makes the write durable; returns its number."""
        assert self.pending is not None
        write, self.pending = self.pending, None
        if self.store.needs_next_segment:
            self.store.prepare_next_segment()
        self.store.append(write)
        self.store.sync()
        if self.store.has_dead_segments:
            self.store.remove_dead_segments()
        return write.number

    @property
    def snapshots(self):
        """The snapshots that it holds."""
        return self.store.snapshots

    @property
    def size(self):
        """How much Raft state it holds, in bytes."""
        return self.store.raft_state_bytes

    @property
    def used(self):
        """How many bytes all of its files have."""
        return sum(self.files.open(name).size for name in self.files.names())


class Client:
    """One connection, as the bytes at its far end."""

    def __init__(self, server, address=""):
        self.id = server.node.gateway.open_connection((address, ""), server.now)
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
        self.server.node.gateway.finish_connection(self.id)
        self.server.has_input = True

    def close(self):
        """Closes the connection."""
        self.is_closed = True
        self.unread.clear()
        self.server.clients.pop(self.id, None)
        self.server.node.gateway.close_connection(self.id, self.server.now)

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
        self.server.node.gateway.client_unsent(self.id, size, self.server.now)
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

    def deliver(self, data):
        """Takes in what the server has sent."""
        assert not self.is_closed, "nothing comes after the end"
        self._received += data
        if self._piles_up:
            self._leave_unsent(self.unsent + len(data))


class Server:
    """One node with its disk and its clients. It runs a turn only when a test calls for one."""

    def __init__(self, cluster, me, disk):
        self.me = me
        self.disk = disk
        self.clients = {}
        self.has_input = True
        """Whether anything has arrived since its last turn."""
        self.largest_output = 0
        """The most bytes of replies to one client in one turn so far."""
        self.largest_turn = 0
        """The most bytes of replies to all clients in one turn so far."""
        self._cluster = cluster
        self.audit = []
        """The lines of its log about changes."""
        self._restorations = 0
        self.node: Node
        self.start()

    @property
    def now(self):
        """Its clock, in microseconds."""
        return self._cluster.now

    def start(self):
        """Starts the node from its disk."""
        self.has_input = True
        durable = self.disk.open()
        self._backup_jobs = BackupJobs(self.disk.store)
        self.node = Node(
            self.disk.store.identity,
            durable=durable,
            rng=self._cluster.rng,
            now=self._cluster.now,
            settings=self._cluster.node_settings,
            info=NodeInfo(
                client_address=f"client:{self.me}",
                peer_address=f"peer:{self.me}",
                cluster_id="cluster",
                pid=self.me + 4000,
                read_monotonic_us=lambda: self._cluster.now,
                version="1.2.3",
                started_ms=self.date_ms,
                memory_bytes=self._cluster.memories.get(self.me, 0),
            ),
            raft_state_bytes=self.disk.size,
            users=self.disk.store.users,
            quarantine=self.disk.store.quarantine,
            timer=self._cluster.timer,
        )
        for other in self._cluster.up:
            if other is not self and (self.me, other.me) not in self._cluster.cut:
                self.greet(other)
                other.greet(self)

    @property
    def date_ms(self):
        """What its wall clock shows."""
        return START_MS + self._cluster.now // 1000 + self._cluster.clock_errors_ms[self.me]

    def greet(self, other):
        """Connects to another server, and tells it about this one."""
        hello = Hello(
            cluster_id="cluster",
            sender=self.me,
            to=other.me,
            data_id=f"data-{self.me}",
            boot=1,
            client_address="",
            levels=self.node.level.levels,
            features=self._cluster.features,
            date_ms=self.date_ms,
            memory_bytes=self.node.overview.info.memory_bytes,
        )
        other.node.peer_announced(hello, other.date_ms, other.now)

    def connect(self, address=""):
        """Connects a new client."""
        client = Client(self, address)
        self.clients[client.id] = client
        self.has_input = True
        return client

    def read_clients(self):
        """Reads what clients have sent, from each until it is congested."""
        for client in list(self.clients.values()):
            while client.unread and not self.node.gateway.is_congested(client.id):
                self.node.gateway.client_data(client.id, client.unread.popleft(), self._cluster.now)

    def wake(self):
        """Handles a timer that is due."""
        self.node.replica.wake(self._cluster.now)
        self.has_input = True

    def receive(self, packet):
        """Takes in a message."""
        message = decode_message(encode_message(packet.message))
        self.has_input |= self.node.replica.receive(packet.sender, message, self._cluster.now)

    def link_changed(self, peer, *, up):
        """Reports that the link to another server was made or lost."""
        self.node.replica.link_changed(peer, up=up, now=self._cluster.now)
        self.has_input = True

    def turn(self):
        """Runs one turn of the driver if there is a reason; returns the messages to send."""
        if not self.has_input:
            return []
        self.has_input = False
        self.read_clients()
        if (urgent := self.node.replica.take_urgent(self.now)) is not None:
            self.has_input = True
            return self._carry_out(urgent)
        ready = self.node.take_ready(self.now)
        packets = self._carry_out(ready.replica)
        if ready.quarantine is not None:
            self.disk.store.mark_quarantined(ready.quarantine)
        if ready.clients.users is not None:
            self.disk.store.remember_users(ready.clients.users)
        self.audit += ready.clients.audit
        for job in ready.clients.backup_jobs:
            self.disk.snapshot_work.append(partial(self._do_backup_job, job))
        if ready.clients.answered:
            self.node.meter.replies_sent(ready.clients.answered, self.now)
        bytes_to = Counter()
        for number, data in ready.clients.replies:
            bytes_to[number] += len(data)
            if number in self.clients and not self.clients[number].is_closed:
                self.clients[number].deliver(data)
        self.largest_output = max(self.largest_output, *bytes_to.values(), 0)
        self.largest_turn = max(self.largest_turn, bytes_to.total())
        for number in ready.clients.closing + ready.clients.broken:
            if number in self.clients:
                self.clients.pop(number).is_closed = True
                self.node.gateway.close_connection(number, self.now)
        for number in ready.clients.evicted + ready.clients.killed:
            self.clients.pop(number).is_closed = True
        self.has_input |= any(
            client.unread and not self.node.gateway.is_congested(client.id)
            for client in self.clients.values()
        )
        return packets

    def _carry_out(self, ready):
        if ready.write is not None:
            assert self.disk.pending is None, "at most one write is on its way"
            self.disk.pending = ready.write
            self.node.meter.sync_began(ready.write, self.now)
        self._plan_snapshot_work(ready)
        return [Packet(self.me, envelope.to, envelope.message) for envelope in ready.messages]

    def _plan_snapshot_work(self, ready):
        work = self.disk.snapshot_work
        if ready.snapshot_part is not None:
            work.append(partial(self._write_part, ready.snapshot_part))
        work.extend(partial(self._read_chunk, chunk) for chunk in ready.chunks_to_send)
        work.extend(partial(self._write_chunk, chunk) for chunk in ready.received_chunks)
        if ready.restore_from is not None:
            self._restorations += 1
            sections = self.disk.snapshots.sections()
            work.append(partial(self._restore, self._restorations, sections))

    def work_on_snapshots(self):
        """Does the next snapshot work; returns the messages to send, None if there is no work."""
        if not self.disk.snapshot_work:
            return None
        self.has_input = True
        return self.disk.snapshot_work.popleft()()

    def _write_part(self, part):
        try:
            stored = self.disk.snapshots.write(part)
        except DiskFullError:
            self.node.replica.snapshot_failed(self.now)
        else:
            self.node.replica.snapshot_written(stored, self.now)
        return []

    def _read_chunk(self, chunk):
        try:
            envelope = read_chunk(self.disk.snapshots, chunk)
        except CorruptionError:
            self.node.replica.snapshot_damaged(chunk.request.snapshot.index, self.now)
            return []
        return [] if envelope is None else [Packet(self.me, envelope.to, envelope.message)]

    def _write_chunk(self, chunk):
        try:
            next_offset = write_chunk(self.disk.snapshots, chunk)
        except DiskFullError:
            next_offset = 0
        self.node.replica.chunk_written(chunk, next_offset, self.now)
        return []

    def _do_backup_job(self, job):
        try:
            result = self._backup_jobs.do(job, date_s=self.date_ms // 1000)
        except CorruptionError:
            result = BackupFailed(job.number)
        self.node.gateway.backup_job_done(result)
        return []

    def _restore(self, restoration, sections):
        if restoration == self._restorations:  # else a newer snapshot has come meanwhile
            section = next(sections, None)
            if section is not None:
                self.node.replica.restore(section, self.now)
                self.disk.snapshot_work.append(partial(self._restore, restoration, sections))
        return []

    def complete_write(self):
        """Makes the write under way durable; returns whether there was one."""
        if self.disk.pending is None:
            return False
        number = self.disk.complete()
        self.node.meter.sync_ended(self.now)
        self.node.replica.persisted(number, self._cluster.now, raft_state_bytes=self.disk.size)
        self.has_input = True
        return True


class Cluster:
    """Several nodes, the network between them, and their clients.

    Args:
        size: the nodes have the ids 1 to `size`.
        limits: of all nodes.
        session_limits: the replicated ones.
        settings: of Raft.
        snapshots: when and how fast they are taken.
        seed: of the election timeouts.
        levels: that all nodes know.
        admin_password: with which all nodes start.
        memories: what the nodes may use, by id; unknown by default.
        timer: ends the slices of long commands; without one, they do not pause.
        features: that all nodes announce.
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
    ):
        self.features = features
        self.memories = memories or {}
        self.timer = timer
        self.rng = random.Random(seed)
        self.node_settings = NodeSettings(
            raft=settings or Settings(),
            sessions=session_limits or SessionLimits(),
            snapshots=snapshots or SnapshotSettings(),
            limits=limits or NodeLimits(),
            levels=levels,
            admin_password=admin_password,
        )
        self.now = 0
        self.clock_errors_ms = Counter()
        """How much too much the wall clocks show, by node."""
        self.network = []
        self.held = []
        self.cut = set()
        """The directions, (sender, receiver), in which nothing gets through."""
        self.loses = lambda _: False
        """Which packets are lost."""
        self.holds = lambda _: False
        """Which packets wait in `held` until `release`."""
        self.down = set()
        ids = [NodeId(number) for number in range(1, size + 1)]
        members = tuple(Member(node, f"peer:{node}", f"client:{node}") for node in ids)
        self.servers = {}
        for node in ids:
            self.servers[node] = Server(self, node, Disk(node, members))

    # ------------------------------------------------------------------ servers by role

    def __getitem__(self, node):
        return self.servers[NodeId(node)]

    @property
    def up(self):
        """The running servers."""
        return [server for node, server in self.servers.items() if node not in self.down]

    @property
    def leader(self):
        """The leader of the greatest term."""
        leaders = [server for server in self.up if server.node.raft.is_leader]
        return max(leaders, key=lambda server: server.node.raft.current_term)

    @property
    def followers(self):
        """All other running servers, in the order of their ids."""
        leader = self.leader
        return [server for server in self.up if server is not leader]

    def add(self, node):
        """Starts a server with an empty disk, which is not a member."""
        new = NodeId(node)
        self.servers[new] = Server(self, new, Disk(new, ()))
        return self.servers[new]

    # ------------------------------------------------------------------ what moves

    def collect(self):
        """Runs one turn of each server; returns whether any of them did something."""
        moved = False
        for server in self.up:
            deadline = server.node.deadline(self.now)
            server.has_input |= deadline is not None and deadline <= self.now
            moved |= server.has_input
            self.network += server.turn()
            if not server.disk.is_stalled:
                moved |= server.complete_write()
            if not server.disk.snapshots_are_stalled:
                packets = server.work_on_snapshots()
                moved |= packets is not None
                self.network += packets or []
        return moved

    def hand_over(self, packet):
        """Delivers one packet, if its receiver runs."""
        if packet.to not in self.down:
            self[packet.to].receive(packet)

    def settle(self):
        """Runs everything that needs no time to pass."""
        for _ in range(MANY_TURNS):
            moved = self.collect()
            packets, self.network = self.network, []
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
        packets, self.network = self.network, []
        for packet in packets:
            if (packet.sender, packet.to) not in self.cut:
                self.hand_over(packet)

    def take_held(self):
        """Removes and returns the packets that were held back."""
        held, self.held = self.held, []
        return held

    def release(self):
        """Delivers the packets that were held back, and holds back no more."""
        self.holds = lambda _: False
        self.network = self.take_held() + self.network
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
            if server.node.overview.serving.obstacle:
                return
        raise AssertionError("it serves")

    def heal(self):
        """All links and disks work again."""
        cut, self.cut = self.cut, set()
        for sender, receiver in cut:
            if not {sender, receiver} & self.down:
                self[sender].greet(self[receiver])
        self.loses = lambda _: False
        for server in self.up:
            server.disk.is_stalled = server.disk.snapshots_are_stalled = False
        self.release()

    def crash(self, server):
        """Crashes a server. The others notice that its links are lost."""
        self.down.add(server.me)
        for client in server.clients.values():
            client.is_closed = True
        server.clients.clear()
        server.disk.files.kill()
        for other in self.up:
            other.link_changed(server.me, up=False)

    def restart(self, server):
        """Restarts a server from its disk."""
        self.down.remove(server.me)
        server.start()
        for other in self.up:
            if other is not server:
                other.link_changed(server.me, up=True)


class Sent:
    """One command of a connection, on the key that all of them use.

    Args:
        token: what it appends, such as `<7>`, never the same twice; empty for a read.
        at: when it was sent.
    """

    def __init__(self, token, at):
        self.token = token
        self.at = at
        self.is_answered = False
        self.reply = None

    def answer(self, reply):
        """Takes in its reply."""
        self.is_answered = True
        self.reply = reply

    @property
    def code(self):
        """The code of the error reply; None for any other reply."""
        if not isinstance(self.reply, hiredis.ReplyError):
            return None
        return str(self.reply).partition(" ")[0]


def check_promises(value, connections):
    """Checks the promises of the protocol to plain connections, given the final value.

    Args:
        value: of the key that all have appended to.
        connections: what each connection has sent, in order.
    """
    present = re.findall(rb"<\d+>", value or b"")
    place = {token: position for position, token in enumerate(present)}
    assert len(place) == len(present), "each write takes effect at most once"
    length = 0
    length_after = {token: (length := length + len(token)) for token in present}
    for commands in connections:
        written = [place[sent.token] for sent in commands if sent.token in place]
        assert written == sorted(written), "in the order sent"
        acknowledged = []
        for position, sent in enumerate(commands):
            if not sent.is_answered:
                continue
            if not sent.token and sent.code is None:
                seen = set(re.findall(rb"<\d+>", sent.reply or b""))
                assert seen.issuperset(acknowledged), "a read sees the writes before it"
                assert not seen & {after.token for after in commands[position:]}, "none behind it"
                assert (value or b"").startswith(sent.reply or b""), "what was read was true then"
            elif not sent.token:
                assert sent.code == "UNAVAILABLE"
            elif sent.code is None:
                assert sent.reply == length_after[sent.token], "acknowledged, so executed, here"
                acknowledged.append(sent.token)
            elif sent.code == "NOTEXECUTED":
                assert sent.token not in place
            else:
                assert sent.code == "UNKNOWN"
