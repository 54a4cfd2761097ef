"""Runs a complete production node as the course's key/value server, for the lab 3 tests.

The gateway, replica, Raft core, store and batching are production code, and the driver comes from
the simulator. The lab supplies the network, the persister and the simulated time costs.

Servers call each other's `Raft` service. A client calls `KVServer.Call` with one RESP-encoded
command and receives the node's encoded reply. Each call in flight has its own connection to the
node, and later calls reuse idle connections.
"""

import random
from collections.abc import Sequence
from functools import partial
from typing import Final

import msgspec

from quorate.codec.batch import decode_batch
from quorate.lab.environment.costs import Costs
from quorate.lab.environment.network import ClientEnd
from quorate.lab.environment.peer_calls import PeerCalls
from quorate.lab.environment.persister import Persister
from quorate.lab.raft.server import SEGMENT_SIZE, WHOLE_SNAPSHOT, State, open_store
from quorate.node.node import Node
from quorate.node.settings import NodeSettings
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import NodeId
from quorate.raft.messages import Forward, PeerMessage
from quorate.raft.settings import SPARE_DELAY_US, Settings
from quorate.replica.settings import NEVER, SessionLimits, SnapshotSettings
from quorate.server.batching import Batcher
from quorate.simulator.machines.driver import MemoryDriver, SendChunk
from quorate.simulator.machines.scheduler import ServerClock
from quorate.simulator.machines.tasks import Future, Tasks

COURSE_RAFT = Settings(
    election_timeout_us=250_000,
    spare_delay_us=SPARE_DELAY_US,
    max_appends_in_flight=1,
    append_timeout_us=100_000,
    forward_timeout_us=300_000,
    max_committed_bytes=32 * 1024,
    max_chunk_bytes=WHOLE_SNAPSHOT,
    forwarding=False,
)
"""The Raft settings that come closest to a solution of the lab.

* A server that does not lead rejects commands immediately.
* A follower gets one request at a time. The next request carries all entries added meanwhile.
* Timeouts are shorter than in production, because a lost call fails quickly.
* All servers share one thread, so a restarted server must apply a long log in small batches.
"""
COURSE_SNAPSHOTS = SnapshotSettings(pause_us=0, sending_factor=1)
"""Snapshots wait for nothing, because the course checks the log right after the last write."""
WHOLE_LOG_SEGMENT_SIZE = 64 * 1024
"""The segment size in bytes when snapshots are off. Small segments would make restarts slow."""
OTHER_SAVED_BYTES = 350
"""The approximate bytes saved in addition to live entries: node identity and segment headers."""

_CALL_ENDED: Final = b""


class _CallSocket:
    """A connection to the node that carries one call at a time.

    Args:
        idle: the pool of idle sockets. This socket returns to the pool after each reply.
    """

    def __init__(self, driver: MemoryDriver, idle: list[_CallSocket]) -> None:
        self._driver = driver
        self._idle = idle
        self._reply: Future[bytes] | None = None
        self._connection = driver.open_connection(self)

    def call(self, request: bytes, now: int) -> Future[bytes]:
        reply: Future[bytes] = Future()
        self._reply = reply
        self._driver.node.gateway.clients.client_data(self._connection, request, now)
        return reply

    def send_to_client(self, data: bytes) -> None:
        reply, self._reply = self._reply, None
        assert reply is not None, "a reply leaves in one piece"
        self._idle.append(self)
        reply.set(data)

    def close(self) -> None:
        if self._reply is not None:
            self.send_to_client(_CALL_ENDED)
        self._idle.remove(self)
        self._driver.close_connection(self._connection)

    def close_when_sent(self) -> None:
        self.close()


class KvServer:
    """One run of a key/value server, from start to crash."""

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
        """The `Raft` RPC service."""
        self._tasks = tasks
        self._scheduler = tasks.scheduler
        self._costs = costs
        self._needs_turn = False
        self._is_check_scheduled = False
        self._commands_since_turn = 0
        self._commands_since_write = 0
        self._is_dead = False
        self._idle_sockets: list[_CallSocket] = []
        self._batcher = Batcher()
        keeps_whole_log = settings.snapshots.max_raft_state == NEVER
        segment_size = WHOLE_LOG_SEGMENT_SIZE if keeps_whole_log else SEGMENT_SIZE
        clock = ServerClock(tasks.scheduler, start=tasks.now)
        store = open_store(persister, me=me, servers=len(ends), segment_size=segment_size)
        self.node = Node(
            store.identity,
            durable=store.take_durable_state(),
            rng=rng,
            now=tasks.now,
            settings=settings,
            raft_state_bytes=store.raft_state_bytes,
            info=NodeInfo(started_ms=clock.unix_ms),
        )
        """The production node. Tests may inspect it but must not modify it."""
        self._driver = MemoryDriver(self.node, store, clock, self.peers.send)
        self._schedule_turn()

    # ------------------------------------------------------------------ the course's interface

    def get_state(self) -> State:
        return State(self.node.raft.current_term, self.node.raft.is_leader)

    def kill(self) -> None:
        """Stops the server, which loses any unsaved state."""
        self._is_dead = True
        self.peers.close()
        for socket in list(self._driver.sockets.values()):
            socket.close()

    def handle(self, _method: str, arguments: bytes) -> Future[bytes]:
        """Executes a RESP command (`KVServer.Call`). The reply is empty if the server is killed."""
        if self._is_dead:
            ended: Future[bytes] = Future()
            ended.set(_CALL_ENDED)
            return ended
        idle = self._idle_sockets
        socket = idle.pop() if idle else _CallSocket(self._driver, idle)
        reply = socket.call(arguments, self._tasks.now)
        self._commands_since_turn += 1
        self._batcher.data_arrived()
        self._schedule_check()
        return reply

    # ------------------------------------------------------------------ when the driver runs

    def _receive(self, sender: NodeId, message: PeerMessage) -> None:
        if type(message) is Forward and self._costs.command_us:
            self._commands_since_turn += len(decode_batch(message.data))
        if self.node.replica.receive(sender, message, self._tasks.now):
            self._schedule_turn()

    def _lost(self, peer: NodeId) -> None:
        """Tells the Raft core to stop waiting for a peer's replies, because a call failed."""
        self.node.replica.link_changed(peer, up=True, now=self._tasks.now)
        self._schedule_turn()

    def _schedule_turn(self) -> None:
        self._needs_turn = True
        self._schedule_check()

    def _schedule_check(self) -> None:
        if self._is_check_scheduled:
            return
        self._is_check_scheduled = True
        if self._costs.turn_us:
            self._scheduler.after(self._costs.turn_us, self._charge_commands)
        else:
            # A real node reads all its sockets before a turn. Here a message takes several actions
            # to arrive, so an earlier turn would split the requests that were sent together.
            self._scheduler.when_idle(self._run_turn_if_due)

    def _charge_commands(self) -> None:
        """Delays the turn by the cost of its commands. Input arriving meanwhile joins the turn."""
        commands, self._commands_since_turn = self._commands_since_turn, 0
        self._commands_since_write += commands
        self._scheduler.after(commands * self._costs.command_us, self._run_turn_if_due)

    def _run_turn_if_due(self) -> None:
        """Runs a turn when `server.driver` would, except while a disk write is in progress."""
        self._is_check_scheduled = False
        if self._is_dead or self._driver.write is not None:
            return
        waits = self._batcher.should_wait(self._tasks.now)
        if not waits or self._needs_turn or self.node.gateway.has_answers:
            self._needs_turn = False
            self._run_turn(submits=not waits)
        if self._batcher.needs_check:
            self._schedule_check()

    def _run_turn(self, *, submits: bool) -> None:
        driver = self._driver
        while driver.run_urgent():
            if self._use_disk():
                return
        replies = 0
        while True:
            replies += len(driver.run_turn(submits=submits).replies)
            has_write = driver.write is not None
            # As in `server.driver`, a write that is durable at once needs no turn of its own.
            if self._use_disk() or not (has_write and self.node.replica.has_ready):
                break
        self._batcher.replies_sent(replies)
        if driver.advance_alarm():
            self._scheduler.at(driver.alarm, partial(self._wake, driver.alarm))

    def _use_disk(self) -> bool:
        """Runs background disk tasks instantly and starts the log write.

        Returns whether the write is still in progress.
        """
        driver = self._driver
        while driver.disk_tasks:
            task = driver.disk_tasks[0]
            driver.run_disk_task()
            if isinstance(task, SendChunk):
                assert not task.found_damage, "the lab damages no snapshot"
            else:
                self._schedule_turn()
            driver.report_disk_task()
        if driver.write is not None:
            commands, self._commands_since_write = self._commands_since_write, 0
            times = commands if self.node.raft.is_leader else 1
            if cost := self._costs.write_us_at(driver.store.raft_state_bytes, times=times):
                self._scheduler.after(cost, self._complete_write)
            else:
                self._write()
        return driver.write is not None

    def _complete_write(self) -> None:
        if not self._is_dead:
            self._write()
            self._schedule_turn()

    def _write(self) -> None:
        self._driver.append()
        self._driver.sync()
        if self._driver.store.has_dead_segments:
            self._driver.store.remove_dead_segments()

    def _wake(self, alarm: int) -> None:
        if not self._is_dead and self._driver.wake(alarm):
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
    settings: Settings = COURSE_RAFT,
    snapshots: SnapshotSettings = COURSE_SNAPSHOTS,
    session_limits: SessionLimits | None = None,
) -> KvServer:
    """Starts a server from the state in its persister, like the course's `StartKVServer`.

    Args:
        ends: an end to each server, including this one, indexed by server number from 0.
        max_raft_state: the maximum bytes of Raft state to save before taking a snapshot, or `NEVER`
            for no snapshots.
        snapshots: the pacing of snapshots. Its own `max_raft_state` is ignored.
        session_limits: the limits of the session table. Defaults to the production limits.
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
            snapshots=msgspec.structs.replace(snapshots, max_raft_state=max_raft_state),
        ),
    )
