"""The in-memory counterpart of `server.driver`: performs the I/O that a node requests.

The driver knows what to do, but its owner decides when. The simulator (`timing`) calls each method
after a random delay, the lab after charging the operation's time, and node tests call the methods
directly. The order is:

1. Call `run_urgent` until it returns False, then `run_turn`. Messages and replies are sent at once.
2. If `write` is now set, call `append`, then `sync`.
3. If `disk_tasks` is not empty, call `run_disk_task`, then `report_disk_task`, for its first task.

A turn is due after each event, each `sync` and each `report_disk_task`, unless a follower postpones
the turn (`server.batching`).

`disk_tasks` holds the background disk tasks for snapshots and backups. They run one at a time,
concurrently with log writes. A task's `run` accesses the disk, and its `report` passes the result
to the node. Between any two calls, the node may run or the server may crash.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Protocol

from mypy_extensions import mypyc_attr

from quorate.node.backup_tasks import BackupFailed, BackupResult, BackupTask, BackupTaskRunner
from quorate.node.node import Node
from quorate.node.ready import GatewayReady
from quorate.raft.deadlines import earliest
from quorate.raft.ready import ChunkToSend, Envelope, LogWrite, ReceivedChunk
from quorate.replica.replica import ReplicaReady
from quorate.server.disk.restoring import Restorer, SectionReader, restore_sections
from quorate.simulator.machines.scheduler import ServerClock
from quorate.storage.errors import CorruptionError, DiskFullError
from quorate.storage.snapshots import (
    SnapshotPart,
    Snapshots,
    StoredSnapshot,
    read_chunk,
    write_chunk,
)
from quorate.storage.store import Store

# ---------------------------------------------------------------------- background disk tasks


class WritePart:
    """Writes a part of the node's own snapshot."""

    def __init__(self, part: SnapshotPart) -> None:
        self.part = part
        self.is_last = part.is_last
        self.stored: StoredSnapshot | None = None
        self.found_no_space = False

    def run(self, files: Snapshots) -> None:
        try:
            self.stored = files.write(self.part)
        except DiskFullError:
            self.found_no_space = True

    def report(self, node: Node, now: int) -> None:
        if self.found_no_space:
            node.replica.snapshot_failed(now)
        else:
            node.replica.snapshot_written(self.stored, now)


class SendChunk:
    """Reads a piece of a snapshot, and sends it to a follower."""

    def __init__(self, chunk: ChunkToSend, send: Callable[[Envelope], None]) -> None:
        self.found_damage = False
        self._chunk = chunk
        self._send = send
        self._envelope: Envelope | None = None

    def run(self, files: Snapshots) -> None:
        try:
            self._envelope = read_chunk(files, self._chunk)
        except CorruptionError:
            self.found_damage = True

    def report(self, node: Node, now: int) -> None:
        if self.found_damage:
            node.replica.snapshot_damaged(self._chunk.request.snapshot.index, now)
        elif self._envelope is not None:
            self._send(self._envelope)


class WriteChunk:
    """Writes a piece of the leader's snapshot."""

    def __init__(self, chunk: ReceivedChunk, restorer: Restorer) -> None:
        request = chunk.request
        self.chunk = chunk
        self.is_last = request.offset + len(request.data) == request.size
        self.next_offset = 0
        self.found_no_space = False
        self._restorer = restorer

    def run(self, files: Snapshots) -> None:
        try:
            self.next_offset = write_chunk(files, self.chunk)
        except DiskFullError:
            self.found_no_space = True

    def report(self, node: Node, now: int) -> None:
        self._restorer.chunk_written(self.chunk, self.next_offset, now)
        node.replica.chunk_written(self.chunk, self.next_offset, now)


class ReadSections:
    """Reads the next part of the snapshot that is being restored (`server.disk.restoring`).

    Args:
        on_more: called if the reader has more to read.
    """

    def __init__(
        self, restorer: Restorer, reader: SectionReader, on_more: Callable[[SectionReader], None]
    ) -> None:
        self._restorer = restorer
        self._reader = reader
        self._on_more = on_more
        self._batch: list[bytes] | None = None

    def run(self, files: Snapshots) -> None:
        self._batch = self._reader.read(files)

    def report(self, node: Node, now: int) -> None:
        restore = partial(restore_sections, node.replica, now=now)
        if self._restorer.deliver(self._reader, self._batch, restore):
            self._on_more(self._reader)


class BackUp:
    """Works on the files of a backup."""

    def __init__(self, task: BackupTask, backups: BackupTaskRunner, *, date_s: int) -> None:
        self._task = task
        self._backups = backups
        self._unix_s = date_s
        self._result: BackupResult = BackupFailed(task.number)

    def run(self, _files: Snapshots) -> None:
        with suppress(CorruptionError):
            self._result = self._backups.do(self._task, date_s=self._unix_s)

    def report(self, node: Node, _now: int) -> None:
        node.gateway.backup_task_done(self._result)


DiskTask = WritePart | SendChunk | WriteChunk | ReadSections | BackUp


# ---------------------------------------------------------------------- the driver


class ClientSocket(Protocol):
    """The server's end of a client's connection."""

    def send_to_client(self, data: bytes) -> None:
        """Sends replies."""

    def close_when_sent(self) -> None:
        """Closes the connection once the client has received all replies."""

    def close(self) -> None:
        """Closes the connection immediately."""


@mypyc_attr(allow_interpreted_subclasses=True)
class MemoryDriver:
    """Drives one node for the lifetime of its process."""

    def __init__(
        self, node: Node, store: Store, clock: ServerClock, transmit: Callable[[Envelope], None]
    ) -> None:
        self.node = node
        self.store = store
        self.sockets: dict[int, ClientSocket] = {}
        """The clients' sockets, by connection id."""
        self.write: LogWrite | None = None
        """The log write that is not durable yet, if any."""
        self.disk_tasks: deque[DiskTask] = deque()
        self.alarm = 0
        """When `wake` has to be called, by the server's clock; 0 for never."""
        self._clock = clock
        self._transmit = transmit
        self._backups = BackupTaskRunner(store)
        # Simulated snapshots are small, and faults should also happen between their sections.
        self._restorer = Restorer(max_sections=1)
        self._paused_reader: SectionReader | None = None

    # ------------------------------------------------------------------ clients

    def open_connection(self, socket: ClientSocket, address: str = "") -> int:
        """Accepts a client; returns the id of its connection."""
        connection = self.node.gateway.clients.open_connection((address, ""), self._clock.now)
        self.sockets[connection] = socket
        return connection

    def close_connection(self, connection: int) -> None:
        """Frees the state of a connection that has ended."""
        self.sockets.pop(connection, None)
        self.node.gateway.clients.close_connection(connection, self._clock.now)

    # ------------------------------------------------------------------ turns

    def run_urgent(self) -> bool:
        """Does the work that cannot wait for a full turn; returns whether there was any."""
        urgent = self.node.replica.take_urgent(self._clock.now)
        if urgent is None:
            return False
        for envelope in urgent.messages:
            self._send(envelope)
        self._plan_disk_work(urgent)
        return True

    def run_turn(self, *, submits: bool = True) -> GatewayReady:
        """Runs a turn of the node; returns what was done for clients."""
        ready = self.node.take_ready(self._clock.now, submits=submits)
        if ready.quarantine is not None:
            self.store.mark_quarantined(ready.quarantine)
        if ready.replica.failure is not None:
            self.store.remember_failure(ready.replica.failure)
        for envelope in ready.replica.messages:
            self._send(envelope)
        self._plan_disk_work(ready.replica)
        if self._paused_reader is not None:
            self._continue_restore(self._paused_reader)
        self._serve_clients(ready.clients)
        return ready.clients

    def _send(self, envelope: Envelope) -> None:
        self._transmit(envelope)

    def _serve_clients(self, ready: GatewayReady) -> None:
        sockets = self.sockets
        if ready.users is not None:
            self.store.remember_users(ready.users)
        for connection, data in ready.replies:
            if connection in sockets:
                sockets[connection].send_to_client(data)
        for connection in ready.closing + ready.broken:
            if connection in sockets:
                sockets[connection].close_when_sent()
        for connection in ready.evicted + ready.killed:
            if connection in sockets:  # the node has already freed the connection
                sockets.pop(connection).close()
        for task in ready.backup_tasks:
            self._add_disk_task(BackUp(task, self._backups, date_s=self._clock.unix_ms // 1000))

    def _plan_disk_work(self, ready: ReplicaReady) -> None:
        if ready.snapshot_part is not None:
            self._add_disk_task(WritePart(ready.snapshot_part))
        for to_send in ready.chunks_to_send:
            self._add_disk_task(SendChunk(to_send, self._send))
        for received in ready.received_chunks:
            self._add_disk_task(WriteChunk(received, self._restorer))
        if ready.restore_from is not None:
            self._read_sections(self._restorer.begin())
        if ready.write is not None:
            assert self.write is None, "at most one write is under way"
            self.write = ready.write

    # ------------------------------------------------------------------ the log

    def append(self) -> None:
        """Appends `write` to the log file. A power failure may still lose it."""
        assert self.write is not None
        self.store.append(self.write)

    def sync(self) -> None:
        """Makes `write` durable and tells the node. This may leave log segments obsolete."""
        assert self.write is not None
        self.store.sync()
        number, self.write = self.write.number, None
        size = self.store.raft_state_bytes
        self.node.replica.persisted(number, self._clock.now, raft_state_bytes=size)

    # ------------------------------------------------------------------ snapshots and backups

    def _add_disk_task(self, task: DiskTask) -> None:
        self.disk_tasks.append(task)

    def _read_sections(self, reader: SectionReader) -> None:
        self._paused_reader = None
        self._add_disk_task(ReadSections(self._restorer, reader, self._continue_restore))

    def _continue_restore(self, reader: SectionReader) -> None:
        if self._restorer.pause_us(self._clock.now):
            self._paused_reader = reader
        else:
            self._read_sections(reader)

    def run_disk_task(self) -> None:
        """Performs the disk I/O of the first background task."""
        self.disk_tasks[0].run(self.store.snapshots)

    def report_disk_task(self) -> None:
        """Passes the first background task's result to the node, and removes the task."""
        self.disk_tasks.popleft().report(self.node, self._clock.now)

    # ------------------------------------------------------------------ the timer

    def advance_alarm(self) -> bool:
        """Sets `alarm` to the node's deadline if that is earlier; returns whether it was."""
        now = self._clock.now
        due = self.node.deadline(now)
        if self._paused_reader is not None:
            due = earliest(due, now + self._restorer.pause_us(now))
        if due is None or 0 < self.alarm <= due:
            return False
        self.alarm = due
        return True

    def wake(self, alarm: int) -> bool:
        """Lets the node handle its timers; returns False if this alarm was replaced meanwhile."""
        if alarm != self.alarm:
            return False
        self.alarm = 0
        self.node.replica.wake(self._clock.now)
        return True
