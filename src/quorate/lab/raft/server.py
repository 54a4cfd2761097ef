"""Implements the course's Raft interface with the production core and store, for the lab 2 tests.

`RaftServer` is only a driver. It passes each incoming message to the Raft core immediately, and
collects the core's output in the next turn. Outgoing messages become RPCs (`peer_calls`). Log
writes reach the persister after a simulated disk delay.
"""

import random
from collections.abc import Sequence
from functools import partial

import msgspec

from quorate.lab.environment.costs import Costs
from quorate.lab.environment.network import ClientEnd
from quorate.lab.environment.peer_calls import PeerCalls, node_id
from quorate.lab.environment.persister import Persister
from quorate.raft.configuration import Member, NodeId
from quorate.raft.core import Raft
from quorate.raft.messages import PeerMessage
from quorate.raft.ready import LogWrite
from quorate.raft.settings import Settings
from quorate.raft.snapshot import SnapshotMetadata
from quorate.simulator.machines.tasks import Channel, Future, Tasks
from quorate.storage.snapshots import SnapshotPart, read_chunk, write_chunk
from quorate.storage.store import Store

SEGMENT_SIZE = 256
"""The size of a log segment, in bytes.

Only whole segments are removed, so obsolete entries in the oldest segment count towards the
course's limit of 2,000 bytes for the saved Raft state.
"""
WHOLE_SNAPSHOT = 1 << 30
"""The maximum snapshot bytes per message. The course sends each snapshot in a single call."""
_REQUEST_IDS_PER_BOOT = 1 << 40

Command = int | str
"""A command that the tests replicate."""

_encode_command = msgspec.msgpack.Encoder().encode
_decode_command = msgspec.msgpack.Decoder(Command).decode


class StartResult(msgspec.Struct, frozen=True):
    """The result of `start`. Index and term are only valid if `is_leader`."""

    index: int
    term: int
    is_leader: bool


class State(msgspec.Struct, frozen=True):
    """The result of `get_state`."""

    term: int
    is_leader: bool


class ApplyCommand(msgspec.Struct, frozen=True):
    """A committed command."""

    command: Command
    command_index: int


class ApplySnapshot(msgspec.Struct, frozen=True):
    """A snapshot that replaces everything applied so far."""

    snapshot: bytes
    snapshot_term: int
    snapshot_index: int


ApplyMessage = ApplyCommand | ApplySnapshot


def open_store(
    persister: Persister, *, me: int, servers: int, segment_size: int = SEGMENT_SIZE
) -> Store:
    """Opens the store of server `me` (from 0). An empty store is set up as an initial member."""
    if not persister.names():
        Store.initialize(
            persister,
            cluster_id="lab",
            node=node_id(me),
            data_id=f"lab-{me}",
            members=tuple(Member(node_id(server)) for server in range(servers)),
            segment_size=segment_size,
        )
    return Store.open(persister, segment_size=segment_size)


class RaftServer:
    """One run of a Raft server, from the course's `Make` to a crash. Also serves `Raft` RPCs.

    Args:
        ends: an end to each server, including this one, indexed by server number from 0.
    """

    def __init__(
        self,
        tasks: Tasks,
        ends: Sequence[ClientEnd],
        me: int,
        persister: Persister,
        *,
        settings: Settings,
        rng: random.Random,
        costs: Costs,
    ) -> None:
        assert not settings.no_op, "the tests count log indices from the first command"
        self.apply_channel: Channel[ApplyMessage] = Channel()
        """Committed commands in order, and snapshots that replace earlier commands."""
        self._tasks = tasks
        self.write_us = costs.write_us
        """How long each write takes; tests change it to simulate a slow disk."""
        self._store = open_store(persister, me=me, servers=len(ends))
        self._calls = PeerCalls(tasks, ends, me, self._receive, self._lost)
        self._raft = Raft(
            node_id(me),
            durable=self._store.take_durable_state(),
            settings=msgspec.structs.replace(settings, max_chunk_bytes=WHOLE_SNAPSHOT),
            rng=rng,
            now=tasks.now,
            first_request_id=self._store.identity.boot * _REQUEST_IDS_PER_BOOT + 1,
        )
        self._is_dead = False
        self._turn_is_due = False
        self._timer: int | None = None
        self._schedule_turn()

    # ------------------------------------------------------------------ the course's interface

    def start(self, command: Command) -> StartResult:
        """Appends a command if this server leads; does not wait until it is committed."""
        term = self._raft.current_term
        if self._is_dead:
            return StartResult(-1, term, is_leader=False)
        entry = self._raft.propose(_encode_command(command), self._tasks.now)
        if entry is None:
            return StartResult(-1, term, is_leader=False)
        self._schedule_turn()
        return StartResult(entry.index, entry.term, is_leader=True)

    def get_state(self) -> State:
        return State(self._raft.current_term, self._raft.is_leader)

    def snapshot(self, index: int, snapshot: bytes) -> None:
        """Saves a snapshot that covers all commands up to an index, unless there is a newer one."""
        if self._is_dead or index <= self._raft.snapshot.index:
            return
        metadata = self._raft.snapshot_metadata(index)
        part = SnapshotPart(metadata, (snapshot,), is_first=True, is_last=True)
        stored = self._store.snapshots.write(part)
        assert stored is not None
        self._raft.compact(stored.metadata, stored.size, self._tasks.now)
        self._schedule_turn()

    def kill(self) -> None:
        """Stops the server. A write in progress is lost."""
        self._is_dead = True
        self._calls.close()

    def handle(self, method: str, arguments: bytes) -> Future[bytes]:
        return self._calls.handle(method, arguments)

    # ------------------------------------------------------------------ the driver

    def _receive(self, sender: NodeId, message: PeerMessage) -> None:
        self._raft.receive(sender, message, self._tasks.now)
        self._schedule_turn()

    def _lost(self, peer: NodeId) -> None:
        """Reports a failed call to the Raft core as a link that dropped and reconnected."""
        self._raft.link_changed(peer, up=True, now=self._tasks.now)
        self._schedule_turn()

    def _schedule_turn(self) -> None:
        if not self._turn_is_due:
            self._turn_is_due = True
            self._tasks.scheduler.after(0, self._turn)

    def _turn(self) -> None:
        self._turn_is_due = False
        if self._is_dead:
            return
        now = self._tasks.now
        events = self._raft.take_events(now)
        if events.snapshot is not None:
            self._apply_snapshot(events.snapshot)
        for entry in events.committed:
            self.apply_channel.put(ApplyCommand(_decode_command(entry.data), entry.index))
        ready = self._raft.take_ready(now)
        for envelope in ready.messages:
            self._calls.send(envelope)
        for to_send in ready.chunks:
            if (piece := read_chunk(self._store.snapshots, to_send)) is not None:
                self._calls.send(piece)
        for received in ready.received:
            self._raft.chunk_written(received, write_chunk(self._store.snapshots, received), now)
            self._schedule_turn()
        if ready.write is not None:
            written = partial(self._written, ready.write)
            self._tasks.scheduler.after(self.write_us, written)
        self._set_timer()

    def _apply_snapshot(self, snapshot: SnapshotMetadata) -> None:
        """Delivers a snapshot: the leader's, or after a restart the server's own."""
        contents = b"".join(self._store.snapshots.sections())
        self.apply_channel.put(ApplySnapshot(contents, snapshot.term, snapshot.index))
        self._raft.snapshot_restored(snapshot.index, self._tasks.now)
        self._schedule_turn()

    def _written(self, write: LogWrite) -> None:
        if self._is_dead:
            return
        self._store.append(write)
        self._store.sync()
        if self._store.has_dead_segments:
            self._store.remove_dead_segments()
        self._raft.persisted(write.number, self._tasks.now)
        self._schedule_turn()

    def _set_timer(self) -> None:
        due = self._raft.deadline()
        if due is not None and (self._timer is None or due < self._timer):
            self._timer = due
            self._tasks.scheduler.at(due, partial(self._wake, due))

    def _wake(self, due: int) -> None:
        if self._timer == due and not self._is_dead:
            self._timer = None
            self._raft.wake(self._tasks.now)
            self._schedule_turn()
