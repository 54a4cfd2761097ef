"""The course's key/value server: a whole production node, driven by remote procedure calls.

Gateway, replica, Raft core and store are those of production; only the driver belongs to the lab.
Servers call each other's `Raft` service. Clients call `KVServer.Call` with the bytes of one RESP
command, and the reply has the bytes of the node's reply. Each such call has its own connection to
the node.
"""

import random
from collections.abc import Sequence
from functools import partial

import msgspec

from quorate.codec.batch import decode_batch
from quorate.node.node import Node
from quorate.node.settings import NodeSettings
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import NodeId
from quorate.raft.messages import Forward, PeerMessage
from quorate.raft.ready import LogWrite
from quorate.raft.settings import SPARE_DELAY_US, Settings
from quorate.replica.ready import ReplicaReady
from quorate.replica.settings import NEVER, SessionLimits, SnapshotSettings
from quorate.storage.snapshots import read_chunk, write_chunk
from quorate.testing.lab.environment.costs import Costs
from quorate.testing.lab.environment.network import ClientEnd
from quorate.testing.lab.environment.peer_calls import PeerCalls
from quorate.testing.lab.environment.persister import Persister
from quorate.testing.lab.raft.server import SEGMENT_SIZE, WHOLE_SNAPSHOT, State, open_store
from quorate.testing.simulator.machines.tasks import Future, Tasks

PLAIN_CLIENT_SETTINGS = Settings(
    election_timeout_us=250_000,
    spare_delay_us=SPARE_DELAY_US,
    max_appends_in_flight=1,
    append_timeout_us=100_000,
    forward_timeout_us=300_000,
    max_committed_bytes=32 * 1024,
    max_chunk_bytes=WHOLE_SNAPSHOT,
)
"""For servers of plain clients, which forward commands to the leader.

* A follower gets one request at a time; the next one has all entries that arrived meanwhile.
* Time-outs are shorter than in production, because a lost call fails soon.
* All servers share one thread, so none may apply much of a long log at once after a restart.
"""
CLERK_SETTINGS = msgspec.structs.replace(PLAIN_CLIENT_SETTINGS, forwarding=False)
"""For servers of clerks: one that does not lead refuses at once."""
WHOLE_LOG_SEGMENT_SIZE = 64 * 1024
"""Bytes of a segment if there are no snapshots. With small segments a restart would be slow."""
OTHER_SAVED_BYTES = 350
"""Approximate saved bytes besides live entries: the node's identity and the segments' headers."""

_DATE_MS = 1_700_000_000_000
"""What every clock shows at time 0."""
_CALL_ENDED = b""


class KvServer:
    """A server from its start to its crash.

    Args:
        ends: to each server, itself included, by their numbers from 0.
        me: the server's own number.
        persister: its disk.
        tasks: runs the server.
        rng: for election timeouts.
        costs: how much virtual time its turns and writes take.
        settings: of the node.

    Attributes:
        peers: the service `Raft`.
        node: for tests to read, not to change.
    """

    def __init__(
        self,
        ends: Sequence[ClientEnd],
        me: int,
        persister: Persister,
        *,
        tasks: Tasks,
        rng: random.Random,
        costs: Costs,
        settings: NodeSettings,
    ) -> None:
        self.peers = PeerCalls(tasks, ends, me, self._receive, self._lost)
        self._tasks = tasks
        self._scheduler = tasks.scheduler
        self._costs = costs
        self._replies: dict[int, Future[bytes]] = {}
        self._turn_is_due = False
        self._commands_since_turn = 0
        self._commands_since_write = 0
        self._is_writing = False
        self._timer = 0
        self._is_dead = False
        keeps_whole_log = settings.snapshots.max_raft_state == NEVER
        segment_size = WHOLE_LOG_SEGMENT_SIZE if keeps_whole_log else SEGMENT_SIZE
        self._store = open_store(persister, me=me, servers=len(ends), segment_size=segment_size)
        self.node = Node(
            self._store.identity,
            durable=self._store.take_durable_state(),
            rng=rng,
            now=tasks.now,
            settings=settings,
            raft_state_bytes=self._store.raft_state_bytes,
            info=NodeInfo(started_ms=_DATE_MS + tasks.now // 1000),
        )
        self._schedule_turn()

    # ------------------------------------------------------------------ the course's interface

    def get_state(self) -> State:
        return State(self.node.raft.current_term, self.node.raft.is_leader)

    def kill(self) -> None:
        """Stops the server. What it has not saved is lost."""
        self._is_dead = True
        self.peers.close()
        replies, self._replies = self._replies, {}
        for reply in replies.values():
            reply.set(_CALL_ENDED)

    async def handle(self, _method: str, arguments: bytes) -> bytes:
        """Executes a RESP command (`KVServer.Call`). The reply is empty if the server is killed."""
        if self._is_dead:
            return _CALL_ENDED
        connection = self.node.gateway.open_connection()
        reply: Future[bytes] = Future()
        self._replies[connection] = reply
        self.node.gateway.client_data(connection, arguments, self._tasks.now)
        self._commands_since_turn += 1
        self._schedule_turn()
        return await reply

    # ------------------------------------------------------------------ the driver

    def _receive(self, sender: NodeId, message: PeerMessage) -> None:
        if isinstance(message, Forward):
            self._commands_since_turn += len(decode_batch(message.data))
        if self.node.replica.receive(sender, message, self._tasks.now):
            self._schedule_turn()

    def _lost(self, peer: NodeId) -> None:
        """Tells the core not to wait for replies of a server, since a call to it has failed."""
        self.node.replica.link_changed(peer, up=True, now=self._tasks.now)
        self._schedule_turn()

    def _schedule_turn(self) -> None:
        if not self._turn_is_due:
            self._turn_is_due = True
            self._scheduler.after(self._costs.turn_us, self._charge_commands)

    def _charge_commands(self) -> None:
        """Delays the turn by the cost of its commands. What arrives meanwhile joins the turn."""
        commands, self._commands_since_turn = self._commands_since_turn, 0
        self._commands_since_write += commands
        self._scheduler.after(commands * self._costs.command_us, self._turn)

    def _turn(self) -> None:
        """Does what the node asks for, unless a write is under way."""
        self._turn_is_due = False
        if self._is_dead or self._is_writing:
            return
        now = self._tasks.now
        while (urgent := self.node.replica.take_urgent(now)) is not None:
            self._carry_out(urgent)
            if self._is_writing:
                return
        ready = self.node.take_ready(now)
        self._carry_out(ready.replica, ready.clients.replies)
        self._set_timer()

    def _carry_out(self, ready: ReplicaReady, replies: Sequence[tuple[int, bytes]] = ()) -> None:
        for envelope in ready.messages:
            self.peers.send(envelope)
        for to_send in ready.chunks_to_send:
            if (piece := read_chunk(self._store.snapshots, to_send)) is not None:
                self.peers.send(piece)
        for connection, data in replies:
            self.node.gateway.close_connection(connection, self._tasks.now)
            self._replies.pop(connection).set(data)
        self._work_on_snapshots(ready)
        if ready.write is not None:
            self._write(ready.write)

    def _work_on_snapshots(self, ready: ReplicaReady) -> None:
        """Restores, receives and takes snapshots; all of it takes no virtual time."""
        files, now = self._store.snapshots, self._tasks.now
        if ready.restore_from is not None:
            for section in files.sections():
                self.node.replica.restore(section, now)
        for received in ready.received_chunks:
            self.node.replica.chunk_written(received, write_chunk(files, received), now)
        if ready.snapshot_part is not None:
            self.node.replica.snapshot_written(files.write(ready.snapshot_part), now)
        if ready.restore_from or ready.received_chunks or ready.snapshot_part:
            self._schedule_turn()

    def _write(self, write: LogWrite) -> None:
        commands, self._commands_since_write = self._commands_since_write, 0
        times = commands if self.node.raft.is_leader else 1
        cost = self._costs.write_us_at(self._store.raft_state_bytes, times=times)
        if cost:
            self._is_writing = True
            self._scheduler.after(cost, partial(self._written, write))
        else:
            self._written(write)

    def _written(self, write: LogWrite) -> None:
        if self._is_dead:
            return
        self._is_writing = False
        self._store.append(write)
        self._store.sync()
        if self._store.has_dead_segments:
            self._store.remove_dead_segments()
        size = self._store.raft_state_bytes
        self.node.replica.persisted(write.number, self._tasks.now, raft_state_bytes=size)
        self._schedule_turn()

    def _set_timer(self) -> None:
        due = self.node.deadline(self._tasks.now)
        if due is not None and (not self._timer or due < self._timer):
            self._timer = max(due, self._tasks.now)
            self._scheduler.at(self._timer, partial(self._wake, self._timer))

    def _wake(self, due: int) -> None:
        if self._timer == due and not self._is_dead:
            self._timer = 0
            self.node.replica.wake(self._tasks.now)
            self._schedule_turn()


def start_kv_server(
    ends: Sequence[ClientEnd],
    me: int,
    persister: Persister,
    max_raft_state: int,
    *,
    tasks: Tasks,
    rng: random.Random,
    costs: Costs,
    settings: Settings = CLERK_SETTINGS,
    session_limits: SessionLimits | None = None,
) -> KvServer:
    """The course's `StartKVServer`: starts a server with what its persister has.

    Args:
        ends: to each server, itself included, by their numbers from 0.
        me: the server's own number.
        persister: its disk.
        max_raft_state: the most bytes of Raft state to save before a snapshot is taken; `NEVER` for
            no snapshots.
        tasks: runs the server.
        rng: for election timeouts.
        costs: how much virtual time its turns and writes take.
        settings: of Raft.
        session_limits: of the session table; those of production by default.
    """
    if max_raft_state != NEVER:
        # The node counts only live entries, but the course limits everything that is saved.
        max_raft_state = max(1, max_raft_state - OTHER_SAVED_BYTES)
    return KvServer(
        ends,
        me,
        persister,
        tasks=tasks,
        rng=rng,
        costs=costs,
        settings=NodeSettings(
            raft=settings,
            sessions=session_limits or SessionLimits(),
            # The course checks the log 20 ms after the last write, and the limit is small.
            snapshots=SnapshotSettings(max_raft_state=max_raft_state, pause_us=0, sending_factor=1),
        ),
    )
