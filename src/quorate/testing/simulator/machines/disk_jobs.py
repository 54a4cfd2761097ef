"""A node's work on snapshots and backups: jobs that run one after another, beside the log.

A job has two steps: `run` uses the disk, and `report` gives the result to the node. The node may
run between any two steps, and the server may die there.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress

from quorate.node.backup_jobs import BackupFailed, BackupJob, BackupJobs, BackupResult
from quorate.node.node import Node
from quorate.raft.ready import ChunkToSend, Envelope, ReceivedChunk
from quorate.raft.snapshot import SnapshotMetadata
from quorate.storage.errors import CorruptionError, DiskFullError
from quorate.storage.snapshots import (
    SnapshotPart,
    Snapshots,
    StoredSnapshot,
    read_chunk,
    write_chunk,
)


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
        snapshot: the snapshot to restore.
        jobs: the queue, to which this job adds itself again until the last section is read.

    Attributes:
        is_cancelled: a newer snapshot has replaced this one.
    """

    def __init__(self, snapshot: SnapshotMetadata, jobs: "deque[DiskJob]") -> None:
        self.is_cancelled = False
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
