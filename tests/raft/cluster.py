"""A small cluster for the tests of the core: real cores, with disks and a network in memory.

Nothing happens by itself. Tests set the time. A message waits in a list until a test delivers,
drops or repeats it. A write is durable when a test completes it; a crash before that loses it, or
keeps it, as a real disk may. Only the public interface of the core is used.
"""

import copy
import random

import msgspec
from tests.support.configurations import configuration_of

from quorate.raft.configuration import NodeId
from quorate.raft.core import Raft
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import (
    AppendEntries,
    PeerMessage,
    PreVote,
    PreVoteAnswer,
    RequestVote,
    RequestVoteAnswer,
)
from quorate.raft.ready import (
    DurableState,
    Envelope,
    Events,
    ForwardLost,
    Ready,
)
from quorate.raft.settings import Settings
from quorate.raft.snapshot import LogStart, SnapshotMetadata

PLAIN = Settings(pre_vote=False, check_quorum=False, no_op=False)
"""Figure 2 and nothing else."""

NOTHING_TO_DO = (Events(), Ready(messages=[], write=None))

IDS_OF_ONE_LIFE = 1_000_000
"""More requests than a server sends between two starts in these tests."""


def durable_state(
    *,
    members=3,
    term=0,
    voted_for=None,
    log=(),
    snapshot=(0, 0),
    start=None,
    time_ms=0,
    snapshot_is_lost=False,
):
    """A disk's contents.

    Args:
        members: the cluster has the servers 1 to this number.
        term: the current term; at least the last one of the log.
        voted_for: the vote in it.
        log: the terms of the entries after `start`.
        snapshot: its index and term.
        start: index and term of what the log begins after; the snapshot's by default.
        time_ms: the cluster time of the snapshot and of all entries.
        snapshot_is_lost: it cannot be read any more.
    """
    index, snapshot_term = snapshot
    start_index, start_term = start or snapshot
    configuration = configuration_of(range(1, members + 1))
    metadata = SnapshotMetadata(index, snapshot_term, time_ms, configuration)
    entries = tuple(
        Entry(
            index=start_index + position,
            term=entry_term,
            time_ms=time_ms,
            kind=EntryKind.DATA,
            data=f"{start_index + position} of term {entry_term}".encode(),
        )
        for position, entry_term in enumerate(log, start=1)
    )
    return DurableState(
        term=max(term, snapshot_term, *log, 0),
        voted_for=None if voted_for is None else NodeId(voted_for),
        snapshot=metadata,
        entries=entries,
        log_start=LogStart(start_index, start_term),
        snapshot_size=len(contents(index)) if index and not snapshot_is_lost else 0,
        snapshot_is_lost=snapshot_is_lost,
    )


def contents(index):
    """What a snapshot holds unless a test says otherwise: 20 bytes."""
    return b"the state as of %04d" % index


class StoredSnapshot(msgspec.Struct, frozen=True):
    """A snapshot on a disk."""

    metadata: SnapshotMetadata
    data: bytes


class Disk:
    """The durable data of one server, and at most one write that is not durable yet.

    The fault model: a write is durable as a whole or not at all, and writes become durable in
    order. A crash before `complete` may keep the write or lose it; a crash after it loses nothing.
    A snapshot is durable as a whole or not at all. The newest one and the one before can be read. A
    crash removes a snapshot that was received only in part.
    """

    def __init__(self, state):
        self.term = state.term
        self.voted_for = state.voted_for
        self.log_start = state.start
        self.entries = state.entries
        self.pending = None
        self._lost = state.snapshot if state.snapshot_is_lost else None
        self._first = state.snapshot
        self._snapshots = []
        self._partial = b""
        if state.snapshot_size:
            self.store(StoredSnapshot(state.snapshot, contents(state.snapshot.index)))

    # ------------------------------------------------------------------ what a start finds

    @property
    def newest(self):
        """The newest snapshot."""
        return self._snapshots[-1] if self._snapshots else None

    @property
    def state(self):
        """Returns the durable state, from which a server starts.

        "If existing log entry has same index and term as snapshot's last included entry, retain
        log entries following it" (Raft Figure 13, InstallSnapshot, 6), else none.
        """
        newest = self.newest
        metadata = self._lost or (self._first if newest is None else newest.metadata)
        start, entries = self.log_start, self.entries
        if self._term_at(metadata.index) != metadata.term:
            start, entries = LogStart(metadata.index, metadata.term), ()
        return DurableState(
            term=self.term,
            voted_for=self.voted_for,
            snapshot=metadata,
            entries=entries,
            log_start=start,
            snapshot_size=0 if newest is None else len(newest.data),
            snapshot_is_lost=self._lost is not None,
        )

    @property
    def state_if_kept(self):
        """Returns the durable state after a crash that keeps the write under way."""
        after = copy.copy(self)
        if after.pending is not None:
            after.complete()
        return after.state

    def recover(self):
        """Starts a server: from now on the log on the disk is the one that was found."""
        state = self.state
        self.log_start, self.entries = state.start, state.entries
        return state

    def _term_at(self, index):
        position = index - self.log_start.index - 1
        if position == -1:
            return self.log_start.term
        return self.entries[position].term if 0 <= position < len(self.entries) else None

    # ------------------------------------------------------------------ snapshots

    def store(self, snapshot):
        """Makes a whole snapshot durable, and ignores one that is not newer than the newest."""
        newest = self.newest
        assert snapshot.metadata.index > 0
        if newest is None or newest.metadata.index < snapshot.metadata.index:
            self._snapshots = [*self._snapshots[-1:], snapshot]
            self._lost = None

    def store_new(self, metadata, data):
        """Makes a snapshot of this server's own state durable."""
        self.store(StoredSnapshot(metadata, data))

    def replace_contents(self, data):
        """Sets the contents of the newest snapshot."""
        newest = self._snapshots.pop()
        self._snapshots.append(StoredSnapshot(newest.metadata, data))

    def contents_of(self, metadata):
        """Returns the contents of a snapshot; None if it was removed."""
        return next((one.data for one in self._snapshots if one.metadata == metadata), None)

    def lose_snapshots(self):
        """Damages all snapshots, but not the log. This has no effect if the log needs none."""
        metadata = SnapshotMetadata(
            self.log_start.index, self.log_start.term, 0, self._first.configuration
        )
        self._first = metadata
        self._lost = metadata if metadata.index else None
        self._snapshots = []

    def read(self, request, length):
        """Returns a piece of a snapshot; None if that was removed."""
        data = self.contents_of(request.snapshot)
        assert data is None or len(data) == request.size
        return None if data is None else data[request.offset : request.offset + length]

    def receive(self, request):
        """Writes a piece of a leader's snapshot; returns where the next one begins."""
        newest = self.newest
        if newest is not None and newest.metadata.index >= request.snapshot.index:
            return request.size
        if request.offset == 0:
            self._partial = b""
        assert len(self._partial) == request.offset, "the next piece"
        self._partial += request.data
        if len(self._partial) == request.size:
            self.store(StoredSnapshot(request.snapshot, self._partial))
        return len(self._partial)

    # ------------------------------------------------------------------ the log

    def issue(self, write):
        """Begins a write."""
        assert self.pending is None, "at most one write is on its way"
        self.pending = write

    def complete(self):
        """Makes the write durable; returns its number."""
        assert self.pending is not None
        write, self.pending = self.pending, None
        if write.start is not None:
            self._begin_after(write.start)
        if write.entries:
            first = write.entries[0].index
            kept = first - self.log_start.index - 1
            assert 0 <= kept <= len(self.entries), "the log on the disk has no gaps"
            self.entries = self.entries[:kept] + write.entries
        self.term = write.term
        self.voted_for = write.voted_for
        return write.number

    def _begin_after(self, start):
        holds = self._term_at(start.index) == start.term
        self.entries = self.entries[start.index - self.log_start.index :] if holds else ()
        self.log_start = start

    def crash(self, *, keep_write):
        """Cuts the power."""
        if self.pending is not None and keep_write:
            self.complete()
        self.pending = None
        self._partial = b""

    def holds(self, index, term):
        """Whether the entry of this index and term is durable, or within the snapshot."""
        state = self.state
        position = index - state.start.index - 1
        if index <= state.snapshot.index:
            return True
        return position < len(state.entries) and state.entries[position].term == term


def is_of_time(events, ready):
    """Whether only time caused this output: heartbeats, repeated requests, lost proposals."""
    lost = [outcome for outcome in events.forward_outcomes if isinstance(outcome, ForwardLost)]
    return (
        msgspec.structs.replace(events, forward_outcomes=[]) == Events()
        and lost == events.forward_outcomes
        and ready.write is None
        and not ready.received
        and all(isinstance(envelope.message, AppendEntries) for envelope in ready.messages)
    )


class Server:
    """One core with its disk and its clock. Its output is collected in lists.

    Args:
        me: its id.
        durable: what its disk holds; by default nothing, for a cluster of three.
        disk: instead of `durable`: the disk of a server that has stopped.
        settings: by default plain Figure 2.
        seed: of its election timeouts.
        now: what its clock shows, in microseconds.
        first_request_id: see `Raft`.
        slow_disk: a write waits for `complete_write`, a piece of a snapshot for `write_chunk`;
            else both are done at once.
        slow_restore: replacing the state by a snapshot takes until `restored`.
        data_ids: see `Raft`.
    """

    def __init__(
        self,
        me=1,
        *,
        durable=None,
        disk=None,
        settings=PLAIN,
        seed=0,
        now=0,
        first_request_id=1,
        slow_disk=False,
        slow_restore=False,
        data_ids=None,
    ):
        self.me = NodeId(me)
        self.now = now
        self.slow_disk = slow_disk
        self.slow_restore = slow_restore
        self.disk = disk or Disk(durable or durable_state())
        self.raft = Raft(
            self.me,
            durable=self.disk.recover(),
            settings=settings,
            rng=random.Random(seed),
            now=now,
            first_request_id=first_request_id,
            data_ids=data_ids,
        )
        self.sent = []
        self.committed = []
        self.reads = []
        self.forwarded = []
        self.forward_outcomes = []
        self.received = []
        """Pieces of a snapshot to write."""
        self.installed = []
        """Snapshots by which the state has to be replaced."""
        self.snapshots_wanted = []

    # ------------------------------------------------------------------ its driver

    def step(self):
        """Runs one turn of a driver and collects the output. A write stays under way."""
        has_ready = self.raft.has_ready
        events = self.raft.take_events(self.now)
        self.committed += events.committed
        self.reads += events.reads
        self.forwarded += events.forwarded
        self.forward_outcomes += events.forward_outcomes
        if events.snapshot is not None:
            self.installed.append(events.snapshot)
        if events.snapshot_wanted:
            self.snapshots_wanted.append(events.snapshot_wanted)
        ready = self.raft.take_ready(self.now)
        self.sent += ready.messages
        for chunk in ready.chunks:
            data = self.disk.read(chunk.request, chunk.length)
            if data is not None:
                request = msgspec.structs.replace(chunk.request, data=data)
                self.sent.append(Envelope(chunk.to, request))
        self.received += ready.received
        if ready.write is not None:
            self.disk.issue(ready.write)
        assert has_ready or is_of_time(events, ready), "a driver would have made no turn"
        return events, ready

    def settle(self):
        """Runs turns until the core has nothing more to do."""
        while (out := self.step()) != NOTHING_TO_DO:
            if self.disk.pending and not self.slow_disk:
                self.raft.persisted(self.disk.complete(), self.now)
            if self.received and not self.slow_disk:
                self.write_chunk()
            if out[0].snapshot is not None and not self.slow_restore:
                self.restored()

    def complete_write(self):
        """Makes the write under way durable."""
        self.raft.persisted(self.disk.complete(), self.now)
        self.settle()

    def complete_writes(self):
        """Makes all writes durable, and those that follow from them."""
        while self.disk.pending:
            self.complete_write()

    def write_chunk(self):
        """Writes the next piece of a snapshot."""
        chunk = self.received.pop(0)
        self.raft.chunk_written(chunk, self.disk.receive(chunk.request), self.now)
        self.settle()

    def restored(self):
        """Reports that the state was replaced by the latest snapshot."""
        self.raft.snapshot_restored(self.installed[-1].index, self.now)
        self.settle()

    def store_snapshot(self, index=None):
        """Stores a snapshot of the state as of an index, without telling the core yet.

        Args:
            index: of an applied entry; by default the last one.
        """
        index = self.committed[-1].index if index is None else index
        stored = StoredSnapshot(self.raft.snapshot_metadata(index), contents(index))
        self.disk.store(stored)
        return stored

    def compact(self, index=None):
        """Takes a snapshot and drops the log that it covers."""
        stored = self.store_snapshot(index)
        self.raft.compact(stored.metadata, len(stored.data), self.now)
        self.settle()
        return stored.metadata

    # ------------------------------------------------------------------ its input

    def receive(self, sender, message):
        """Takes in a message."""
        self.raft.receive(NodeId(sender), message, self.now)
        self.settle()

    def propose(self, data=b"x"):
        """Proposes a client's command."""
        entry = self.raft.propose(data, self.now)
        self.settle()
        return entry

    def read(self, ticket):
        """Begins a client's read."""
        self.raft.read(ticket, self.now)
        self.settle()

    def wake(self):
        """Handles the timers that are due."""
        self.raft.wake(self.now)
        self.settle()
        due = self.raft.deadline()
        assert due is None or due > self.now, "a timer that stays due would spin the driver"

    def elapse(self, microseconds):
        """Lets time pass, and handles each timer when it is due."""
        end = self.now + microseconds
        while (due := self.raft.deadline()) is not None and due <= end:
            self.now = max(self.now, due)
            self.wake()
        self.now = end
        self.wake()

    def time_out(self):
        """Lets time pass until the next timer is due, and handles it."""
        due = self.raft.deadline()
        assert due is not None
        self.now = max(self.now, due)
        self.wake()

    def win_election(self):
        """Stands for election as soon as its timeout allows, and gets every vote."""
        self.time_out()
        while self.raft.role_name == "follower":
            self.time_out()
        for envelope, question in self._take_envelopes(PreVote):
            answer = PreVoteAnswer(question.id, question.term - 1, vote_granted=True)
            self.receive(envelope.to, answer)
        self.complete_writes()
        for envelope, request in self._take_envelopes(RequestVote):
            vote = RequestVoteAnswer(request.id, request.term, vote_granted=True)
            self.receive(envelope.to, vote)
        assert self.raft.is_leader

    # ------------------------------------------------------------------ its output

    @property
    def terms(self):
        """The terms of the entries in its log."""
        first = self.raft.log_start.index + 1
        terms = [self.raft.term_at(index) for index in range(first, self.raft.last_index + 1)]
        return [term for term in terms if term is not None]

    def take(self, kind, *, to=None):
        """Removes and returns what it sent of one kind (to one server)."""
        return [message for _, message in self._take_envelopes(kind, to=to)]

    def take_one(self, kind, *, to=None):
        """Removes and returns the only message of this kind that it sent."""
        (message,) = self.take(kind, to=to)
        return message

    def _take_envelopes(self, kind, *, to=None):
        taken = []
        left = []
        for envelope in self.sent:
            if isinstance(envelope.message, kind) and to in (None, envelope.to):
                taken.append((envelope, envelope.message))
            else:
                left.append(envelope)
        self.sent = left
        return taken


class Packet(msgspec.Struct, frozen=True):
    """A message on its way."""

    sender: int
    to: int
    message: PeerMessage


class RaftCluster:
    """Several servers and the messages between them.

    Every server has a clock of its own; all go at the same speed.

    Args:
        size: the servers have the ids 1 to `size`.
        settings: of all servers; by default plain Figure 2.
        seed: of the election timeouts.
        disks: what the disks of some servers hold; the others are new.
        slow_disks: see `Server`.
    """

    def __init__(
        self,
        size=3,
        *,
        settings=PLAIN,
        seed=0,
        disks=None,
        slow_disks=False,
    ):
        self.settings = settings
        self.now = 0
        self.network = []
        self.down = set()
        self.cut = set()
        """The directions, (sender, receiver), in which nothing gets through."""
        self._seed = seed
        self._boots = 0
        self.servers = {
            node: self._boot(
                node,
                Disk((disks or {}).get(node) or durable_state(members=size)),
                slow_disk=slow_disks,
            )
            for node in range(1, size + 1)
        }

    def _boot(self, node, disk, *, slow_disk):
        self._boots += 1
        return Server(
            node,
            disk=disk,
            settings=self.settings,
            seed=self._seed * 1000 + self._boots,
            now=self.now + node * 1_000_000_007,
            first_request_id=self._boots * IDS_OF_ONE_LIFE,
            slow_disk=slow_disk,
            data_ids=self.data_ids_of(node),
        )

    def data_ids_of(self, _node):
        """By which data ids a member is this server; None: whatever it is."""
        return

    def __getitem__(self, node):
        return self.servers[node]

    @property
    def up(self):
        """The servers that are not crashed."""
        return [server for node, server in self.servers.items() if node not in self.down]

    # ------------------------------------------------------------------ time

    def advance(self, microseconds):
        """Lets time pass without handling timers."""
        self.now += microseconds
        for server in self.servers.values():
            server.now += microseconds

    def time_out(self, node):
        """Lets time pass until the next timer of one server is due, and handles only that timer."""
        due = self[node].raft.deadline()
        assert due is not None
        self.advance(max(0, due - self[node].now))
        self[node].wake()
        self.collect()

    def next_deadline(self):
        """Returns the time until the next timer of any server; None if there is none."""
        due = [
            max(0, deadline - server.now)
            for server in self.up
            if (deadline := server.raft.deadline()) is not None
        ]
        return min(due, default=None)

    def wake(self):
        """Handles the timers of all servers that are due."""
        for server in self.up:
            server.wake()
        self.collect()

    # ------------------------------------------------------------------ the network

    def collect(self):
        """Passes the servers' messages to the network."""
        for server in self.up:
            self.network += [
                Packet(server.me, envelope.to, envelope.message) for envelope in server.sent
            ]
            server.sent = []

    def hand_over(self, packet):
        """Delivers one packet, unless its receiver is down or the link is cut."""
        if packet.to not in self.down and (packet.sender, packet.to) not in self.cut:
            self[packet.to].receive(packet.sender, packet.message)
        self.collect()

    def deliver(self, want=lambda _: True):
        """Delivers all messages that `want` selects, also among the answers to them."""
        while (packet := next(filter(want, self.network), None)) is not None:
            self.network.remove(packet)
            self.hand_over(packet)

    def drop(self, want=lambda _: True):
        """Drops all messages that `want` selects."""
        self.network = [packet for packet in self.network if not want(packet)]

    def isolate(self, *nodes):
        """Cuts these servers off from the others, not from each other."""
        for one in nodes:
            for other in self.servers.keys() - set(nodes):
                self.cut |= {(one, other), (other, one)}

    def heal(self):
        """Restores all links."""
        self.cut.clear()

    # ------------------------------------------------------------------ the servers

    def crash(self, node, *, keep_write=False):
        """Cuts the power of one server."""
        self[node].disk.crash(keep_write=keep_write)
        self.down.add(node)

    def restart(self, node):
        """Restarts a crashed server from its disk."""
        self.down.remove(node)
        old = self[node]
        self.servers[node] = self._boot(node, old.disk, slow_disk=old.slow_disk)

    def add(self, node):
        """Starts a server with an empty disk, which knows no members yet."""
        self.servers[node] = self._boot(node, Disk(durable_state(members=0)), slow_disk=False)

    def change(self, node, configuration):
        """Asks one server to change the configuration."""
        outcome = self[node].raft.change_configuration(configuration, self[node].now)
        self[node].settle()
        self.collect()
        return outcome

    def propose(self, node, data=b"x"):
        """Proposes a client's command at one server."""
        entry = self[node].propose(data)
        self.collect()
        return entry

    def read(self, node, ticket):
        """Begins a client's read at one server."""
        self[node].read(ticket)
        self.collect()

    def elect(self, node):
        """Makes one server the leader, if the others can be reached and vote for it.

        The others' timers are not handled. Servers that hear a leader refuse to vote, so time first
        passes without heartbeats.
        """
        self.advance(self.settings.election_timeout_us)
        self.time_out(node)
        while self[node].raft.role_name == "follower":
            self.time_out(node)
        self.deliver()
        assert self[node].raft.is_leader

    def run(self, microseconds, *, latency=1000):
        """Runs without faults: each message takes `latency`, and each timer is handled in time."""
        end = self.now + microseconds
        while self.now < end:
            until_timer = self.next_deadline()
            wait = latency if self.network else end - self.now
            if until_timer is not None:
                wait = min(wait, until_timer)
            arriving = self.network if self.network and wait == latency else []
            self.network = [] if arriving else self.network
            self.advance(min(wait, end - self.now))
            for packet in arriving:
                self.hand_over(packet)
            self.wake()

    @property
    def leader(self):
        """The leader of the greatest term."""
        leaders = [server for server in self.up if server.raft.is_leader]
        return max(leaders, key=lambda server: server.raft.current_term)
