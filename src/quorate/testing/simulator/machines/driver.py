"""The driver of a simulated process: feeds a node and carries out what it asks for.

As in production, three things proceed independently: writes to the log, the care of its segments,
and the work on snapshots (`snapshot_jobs`).
"""

import random
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Protocol

from quorate.node.node import Node
from quorate.node.ready import GatewayReady
from quorate.raft.configuration import NodeId
from quorate.raft.ready import Envelope, LogWrite
from quorate.replica.ready import ReplicaReady
from quorate.replica.replicated_state import UnknownLevelError
from quorate.storage.errors import StorageError
from quorate.storage.store import Store
from quorate.testing.simulator.machines.clock import Clock
from quorate.testing.simulator.machines.memory_disk import StoppedError
from quorate.testing.simulator.machines.process import Process
from quorate.testing.simulator.machines.server_disk import ServerDisk
from quorate.testing.simulator.machines.snapshot_jobs import SnapshotJobs
from quorate.testing.simulator.machines.stream import Stream

ProcessFailure = StoppedError | StorageError | UnknownLevelError
"""What ends a process."""

_BATCHING = 0.1
"""The chance that a turn leaves clients' commands to the next turn, to batch them."""


class DriverHost(Protocol):
    """The server on which the process runs."""

    def transmit(self, envelope: Envelope) -> None:
        """Sends a message to another server."""

    def turn_ended(self) -> None:
        """Called after each turn of the driver."""

    def process_failed(self, error: ProcessFailure) -> None:
        """Ends the process."""

    def may_send_damaged(self, node: NodeId, index: int) -> bool:
        """Whether the snapshot of an index that a server sends may be damaged."""


class SimulatedDriver:
    """Drives one node, from the start of its process to the end.

    Args:
        node: the node.
        store: its open store.
        host: the server.
        process: runs all actions.
        disk: of the server.
        clock: of the server.
        rng: decides everything that is random.
        turn_us: see `ServerSettings`.
        slice_us: how much longer a turn takes while a job is paused.
        happened: counts events by name.

    Attributes:
        snapshots: the work on snapshots.
    """

    def __init__(
        self,
        node: Node,
        store: Store,
        host: DriverHost,
        *,
        process: Process,
        disk: ServerDisk,
        clock: Clock,
        rng: random.Random,
        turn_us: int,
        slice_us: int,
        happened: Counter[str],
    ) -> None:
        self.snapshots = SnapshotJobs(
            node,
            store.snapshots,
            self,
            disk=disk,
            clock=clock,
            rng=rng,
            happened=happened,
            may_send_damaged=host.may_send_damaged,
        )
        self._node = node
        self._store = store
        self._host = host
        self._process = process
        self._disk = disk
        self._clock = clock
        self._rng = rng
        self._turn_us = turn_us
        self._slice_us = slice_us
        self._happened = happened
        self._turn_is_due = False
        self._is_batching = False
        self._cleaning_is_due = False
        self._timer = 0
        self._hosts = count()
        self._streams: dict[int, Stream] = {}
        self._connections: dict[Stream, int] = {}

    # ------------------------------------------------------------------ events

    def feed(self, action: Callable[[Node], None], *, schedules_turn: bool = True) -> None:
        """Lets an event change the node; usually a turn follows."""

        def act() -> None:
            action(self._node)
            if schedules_turn:
                self.schedule_turn()

        self._process.do(act)

    def open_stream(self, stream: Stream) -> None:
        # A host for each connection, so that failed logins slow down no other client.
        connection = self._node.gateway.open_connection(
            (f"client-{next(self._hosts)}:1", ""), self._clock.now
        )
        self._streams[connection] = stream
        self._connections[stream] = connection
        self.schedule_turn()

    def stream_data(self, stream: Stream, data: bytes) -> None:
        def feed(node: Node) -> None:
            connection = self._connections.get(stream)
            if connection is not None:
                node.gateway.client_data(connection, data, self._clock.now)

        self.feed(feed)

    def stream_lost(self, stream: Stream) -> None:
        def close(node: Node) -> None:
            connection = self._connections.pop(stream, None)
            if connection is not None:
                del self._streams[connection]
                node.gateway.close_connection(connection, self._clock.now)

        self.feed(close)

    def close_streams(self) -> None:
        for stream in list(self._connections):
            stream.close()

    # ------------------------------------------------------------------ actions

    def do_after(self, delay: int, action: Callable[[], None]) -> None:
        """Schedules an action that uses the disk and the node; a turn follows."""
        self._process.after(delay, partial(self.do, action))

    def at_disk_after(self, delay: int, action: Callable[[], None]) -> None:
        """Schedules an action that uses the disk alone, so that no turn has to follow."""
        self._process.after(delay, partial(self._at_disk, action))

    def do(self, action: Callable[[], None]) -> None:
        """Runs an action that uses the disk and the node; a turn follows."""
        self._at_disk(action)
        if not self._process.is_over:
            self.schedule_turn()

    def _at_disk(self, action: Callable[[], None]) -> None:
        try:
            action()
        except (StoppedError, StorageError, UnknownLevelError) as error:
            self._host.process_failed(error)

    # ------------------------------------------------------------------ turns

    def schedule_turn(self) -> None:
        if not self._turn_is_due:
            self._turn_is_due = True
            delay_us = self._turn_us + self._slice_us * self._node.replica.jobs.is_busy
            self._process.after(delay_us, partial(self._at_disk, self._run_turn))

    def _run_turn(self) -> None:
        self._turn_is_due = False
        while (urgent := self._node.replica.take_urgent(self._clock.now)) is not None:
            self._carry_out(urgent)
        self._is_batching = not self._is_batching and self._rng.random() < _BATCHING
        ready = self._node.take_ready(self._clock.now, submits=not self._is_batching)
        self._carry_out(ready.replica, ready.clients)
        if self._node.replica.jobs.is_busy:
            self._happened["job paused"] += 1
        if self._is_batching:
            self.schedule_turn()
        self._host.turn_ended()
        due = self._node.deadline(self._clock.now)
        if due is not None and (not self._timer or due < self._timer):
            self._timer = due
            self.set_alarm()

    def _carry_out(self, ready: ReplicaReady, clients: GatewayReady | None = None) -> None:
        for envelope in ready.messages:
            self.send(envelope)
        if clients is not None:
            self._serve_clients(clients)
        self.snapshots.take(ready)
        if ready.write is not None:
            self._write(ready.write)

    def _serve_clients(self, ready: GatewayReady) -> None:
        if ready.users is not None:
            self._store.remember_users(ready.users)
        for connection, data in ready.replies:
            if connection in self._streams:
                self._streams[connection].send_to_client(data)
        for connection in ready.closing + ready.broken:
            if connection in self._streams:
                self._streams[connection].close_when_sent()
        for connection in ready.evicted + ready.killed:
            if connection in self._streams:
                self._streams[connection].close()

    def send(self, envelope: Envelope) -> None:
        """Sends a message, after a check that its promises are durable."""
        self._disk.record.check(envelope.to, envelope.message, self._node.raft)
        self._host.transmit(envelope)

    # ------------------------------------------------------------------ the log

    def _write(self, write: LogWrite) -> None:
        self._disk.record.written(write)
        if self._store.needs_next_segment:
            self._store.prepare_next_segment()
        self._store.append(write)
        self.do_after(self._disk.draw_sync_time(), partial(self._sync, write.number))

    def _sync(self, number: int) -> None:
        self._store.sync()
        self._disk.record.synced()
        size = self._store.raft_state_bytes
        self._node.replica.persisted(number, self._clock.now, raft_state_bytes=size)
        if self._store.has_dead_segments and not self._cleaning_is_due:
            self._cleaning_is_due = True
            self.at_disk_after(self._disk.draw_sync_time(), self._clean)

    def _clean(self) -> None:
        self._cleaning_is_due = False
        self._store.remove_dead_segments()

    # ------------------------------------------------------------------ the timer

    def set_alarm(self) -> None:
        """Schedules the wake-up for the time when the server's clock shows that of the timer."""
        if self._timer:
            due = self._clock.virtual_time(self._timer)
            self._process.at(due, partial(self._wake, self._timer))

    def _wake(self, due: int) -> None:
        if self._timer == due:
            self._timer = 0
            self._node.replica.wake(self._clock.now)
            self.schedule_turn()
