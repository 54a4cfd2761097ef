"""The driver in memory: carries out what a node asks for. It is the twin of `server.driver`.

It knows what has to be done, but not when. Its owner calls each step: after a drawn delay in the
simulator (`timing`), after a charged time in the lab, and by hand in the tests of a node.

1. `run_urgent` until it returns False, then `run_turn`. They send messages and replies at once.
2. If they have left a `write`: `append`, then `sync`.
3. For the first of the `jobs` that they have left: `run_job`, then `report_job`.

A turn is due after each event, each `sync` and each `report_job`, unless a follower postpones it
(`server.batching`).

Jobs work on snapshots and backups, one after another and beside the log. A job's `run` uses the
disk, and its `report` gives the result to the node. The node may run between any two steps, and the
server may die there.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Protocol

from mypy_extensions import mypyc_attr

from quorate.node.backup_jobs import BackupFailed, BackupJob, BackupJobs, BackupResult
from quorate.node.node import Node
from quorate.node.ready import GatewayReady
from quorate.raft.ready import ChunkToSend, Envelope, LogWrite, ReceivedChunk
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.replica import ReplicaReady
from quorate.storage.errors import CorruptionError, DiskFullError
from quorate.storage.snapshots import (
    SnapshotPart,
    Snapshots,
    StoredSnapshot,
    read_chunk,
    write_chunk,
)
from quorate.storage.store import Store
from quorate.testing.simulator.machines.scheduler import ServerClock

# ---------------------------------------------------------------------- jobs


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

    def __init__(self, chunk: ReceivedChunk) -> None:
        request = chunk.request
        self.chunk = chunk
        self.is_last = request.offset + len(request.data) == request.size
        self.next_offset = 0
        self.found_no_space = False

    def run(self, files: Snapshots) -> None:
        try:
            self.next_offset = write_chunk(files, self.chunk)
        except DiskFullError:
            self.found_no_space = True

    def report(self, node: Node, now: int) -> None:
        node.replica.chunk_written(self.chunk, self.next_offset, now)


class Restore:
    """Restores a state: opens its snapshot, and then reads one section each time that it runs.

    Args:
        jobs: the queue, to which this job adds itself again until the last section is read.
    """

    def __init__(self, snapshot: SnapshotMetadata, jobs: "deque[DiskJob]") -> None:
        self.is_cancelled = False
        """A newer snapshot has replaced this one."""
        self._snapshot = snapshot
        self._jobs = jobs
        self._sections: Iterator[bytes] | None = None
        self._section: bytes | None = None

    def run(self, files: Snapshots) -> None:
        assert files.newest is not None
        if self._sections is not None:
            self._section = None if self.is_cancelled else next(self._sections, None)
        elif files.newest.metadata == self._snapshot:  # else the node soon asks for the newer one
            self._sections = files.sections()
            self._jobs.append(self)

    def report(self, node: Node, now: int) -> None:
        if self._section is not None and not self.is_cancelled:
            node.replica.restore(self._section, now)
            self._jobs.append(self)


class BackUp:
    """Works on the files of a backup."""

    def __init__(self, job: BackupJob, backups: BackupJobs, *, date_s: int) -> None:
        self._job = job
        self._backups = backups
        self._unix_s = date_s
        self._result: BackupResult = BackupFailed(job.number)

    def run(self, _files: Snapshots) -> None:
        with suppress(CorruptionError):
            self._result = self._backups.do(self._job, date_s=self._unix_s)

    def report(self, node: Node, _now: int) -> None:
        node.gateway.backup_job_done(self._result)


DiskJob = WritePart | SendChunk | WriteChunk | Restore | BackUp


# ---------------------------------------------------------------------- the driver


class ClientSocket(Protocol):
    """The server's end of a client's connection."""

    def send_to_client(self, data: bytes) -> None:
        """Sends replies."""

    def close_when_sent(self) -> None:
        """Ends the connection once the client has all replies."""

    def close(self) -> None:
        """Ends the connection at once."""


@mypyc_attr(allow_interpreted_subclasses=True)
class MemoryDriver:
    """Drives one node, from the start of its process to the end."""

    def __init__(
        self, node: Node, store: Store, clock: ServerClock, transmit: Callable[[Envelope], None]
    ) -> None:
        self.node = node
        self.store = store
        self.sockets: dict[int, ClientSocket] = {}
        """The clients' sockets, by connection id."""
        self.write: LogWrite | None = None
        """The log write that is not durable yet, if any."""
        self.jobs: deque[DiskJob] = deque()
        self.alarm = 0
        """When `wake` has to be called, by the server's clock; 0 for never."""
        self._clock = clock
        self._transmit = transmit
        self._backups = BackupJobs(store)
        self._restore: Restore | None = None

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
        """Carries out what must not wait for a whole turn; returns whether there was anything."""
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
        for job in ready.backup_jobs:
            self._add_job(BackUp(job, self._backups, date_s=self._clock.unix_ms // 1000))

    def _plan_disk_work(self, ready: ReplicaReady) -> None:
        if ready.snapshot_part is not None:
            self._add_job(WritePart(ready.snapshot_part))
        for to_send in ready.chunks_to_send:
            self._add_job(SendChunk(to_send, self._send))
        for received in ready.received_chunks:
            self._add_job(WriteChunk(received))
        if ready.restore_from is not None:
            if self._restore is not None:
                self._restore.is_cancelled = True
            self._restore = Restore(ready.restore_from, self.jobs)
            self._add_job(self._restore)
        if ready.write is not None:
            assert self.write is None, "at most one write is under way"
            self.write = ready.write

    # ------------------------------------------------------------------ the log

    def append(self) -> None:
        """Puts `write` into the log's file, where a loss of power may still undo it."""
        assert self.write is not None
        self.store.append(self.write)

    def sync(self) -> None:
        """Makes `write` durable, and reports that. Segments may be dead afterwards."""
        assert self.write is not None
        self.store.sync()
        number, self.write = self.write.number, None
        size = self.store.raft_state_bytes
        self.node.replica.persisted(number, self._clock.now, raft_state_bytes=size)

    # ------------------------------------------------------------------ snapshots and backups

    def _add_job(self, job: DiskJob) -> None:
        self.jobs.append(job)

    def run_job(self) -> None:
        """Does the first job's work on the disk."""
        self.jobs[0].run(self.store.snapshots)

    def report_job(self) -> None:
        """Gives the first job's result to the node, and removes the job."""
        self.jobs.popleft().report(self.node, self._clock.now)

    # ------------------------------------------------------------------ the timer

    def advance_alarm(self) -> bool:
        """Sets `alarm` to the node's deadline if that is earlier; returns whether it was."""
        due = self.node.deadline(self._clock.now)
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
