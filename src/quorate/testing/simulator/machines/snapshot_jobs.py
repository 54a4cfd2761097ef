"""A simulated server's work on its snapshots: jobs that run one after another, beside the log.

Each job takes time, and so does the report of its result to the node. So the node runs between any
two jobs, and the server can die, or its disk fail, before, within and after each. A state is
restored section by section, with other jobs in between.
"""

import random
from collections import Counter, deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Protocol

import msgspec

from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.raft.ready import ChunkToSend, Envelope, ReceivedChunk
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.ready import ReplicaReady
from quorate.storage.errors import CorruptionError, DiskFullError
from quorate.storage.snapshots import (
    SnapshotPart,
    Snapshots,
    StoredSnapshot,
    read_chunk,
    write_chunk,
)
from quorate.testing.simulator.errors import InvariantError
from quorate.testing.simulator.machines.clock import Clock
from quorate.testing.simulator.machines.server_disk import ServerDisk

_UNSYNCED_JOB_US = 200
"""The longest time of a job that syncs nothing."""

_Action = Callable[[], None]
_Job = Callable[[], _Action]
"""Works with the disk, and returns the action that reports the result to the node."""


class AppliedState(msgspec.Struct, frozen=True):
    """The digest of a server's state after an entry."""

    last_applied: int
    digest: bytes


class SnapshotHost(Protocol):
    """The driver of the server, as its snapshot jobs see it."""

    def at_disk_after(self, delay: int, action: _Action) -> None:
        """Schedules an action that uses the disk alone, unless the process ends before."""

    def do_after(self, delay: int, action: _Action) -> None:
        """Schedules an action that uses the node; a turn of the driver follows."""

    def send(self, envelope: Envelope) -> None:
        """Sends a message."""


class SnapshotJobs:
    """Runs the snapshot jobs of one server, from its start to its end.

    Args:
        node: the node that asks for them.
        files: the snapshots on its disk.
        host: the driver.
        disk: the server's disk.
        clock: the server's clock.
        rng: draws how long they take.
        happened: counts events by name.
        may_send_damaged: whether the snapshot of an index that a server sends may be damaged.

    Attributes:
        states: the states of which a snapshot was begun, or that were restored. The caller empties
            it.
    """

    def __init__(
        self,
        node: Node,
        files: Snapshots,
        host: SnapshotHost,
        *,
        disk: ServerDisk,
        clock: Clock,
        rng: random.Random,
        happened: Counter[str],
        may_send_damaged: Callable[[NodeId, int], bool],
    ) -> None:
        self.states: list[AppliedState] = []
        self._node = node
        self._files = files
        self._host = host
        self._disk = disk
        self._clock = clock
        self._rng = rng
        self._happened = happened
        self._may_send_damaged = may_send_damaged
        self._jobs: deque[tuple[Callable[[], int], _Job]] = deque()
        self._sections: Iterator[bytes] | None = None

    @property
    def is_busy(self) -> bool:
        return bool(self._jobs)

    def take(self, ready: ReplicaReady) -> None:
        """Queues all snapshot jobs that the node asks for."""
        part = ready.snapshot_part
        if part is not None:
            if part.is_first and part.metadata.index == self._node.state.last_applied:
                self._note_state()
            self._add(self._part_time(is_last=part.is_last), partial(self._write, part))
        for to_send in ready.chunks_to_send:
            self._add(self._draw_short_time, partial(self._read, to_send))
        for received in ready.received_chunks:
            is_last = _is_last(received)
            self._add(self._part_time(is_last=is_last), partial(self._receive, received))
        if ready.restore_from is not None:
            self._sections = None  # a newer snapshot replaces the one being restored
            self._add(self._draw_short_time, partial(self._begin_restoring, ready.restore_from))

    # ------------------------------------------------------------------ one after another

    def _add(self, time: Callable[[], int], job: _Job) -> None:
        self._jobs.append((time, job))
        if len(self._jobs) == 1:
            self._start_next()

    def _start_next(self) -> None:
        time, _ = self._jobs[0]
        self._host.at_disk_after(time(), self._run)

    def _run(self) -> None:
        _, job = self._jobs[0]
        report = job()
        self._host.do_after(self._draw_short_time(), partial(self._end, report))

    def _end(self, report: _Action) -> None:
        report()
        self._jobs.popleft()
        if self._jobs:
            self._start_next()

    def _draw_short_time(self) -> int:
        return 1 + self._rng.randrange(_UNSYNCED_JOB_US)

    def _part_time(self, *, is_last: bool) -> Callable[[], int]:
        return self._disk.draw_sync_time if is_last else self._draw_short_time

    # ------------------------------------------------------------------ the jobs

    def _write(self, part: SnapshotPart) -> _Action:
        if part.is_last:
            self._disk.record.snapshot_completed(part.metadata)
        try:
            stored = self._files.write(part)
        except DiskFullError:
            self._happened["snapshots without space"] += 1
            self._disk.record.snapshot_abandoned()
            self._check_newest()
            return lambda: self._node.replica.snapshot_failed(self._clock.now)
        self._check_newest()
        return partial(self._written, stored)

    def _written(self, stored: StoredSnapshot | None) -> None:
        self._happened["parts of snapshots written"] += 1
        if stored is not None:
            self._happened["snapshots taken"] += 1
        self._node.replica.snapshot_written(stored, self._clock.now)

    def _read(self, chunk: ChunkToSend) -> _Action:
        try:
            envelope = read_chunk(self._files, chunk)
        except CorruptionError:
            self._happened["damaged snapshots replaced"] += 1
            index = chunk.request.snapshot.index
            return lambda: self._node.replica.snapshot_damaged(index, self._clock.now)
        return partial(self._host.send, envelope) if envelope is not None else lambda: None

    def _receive(self, chunk: ReceivedChunk) -> _Action:
        request = chunk.request
        is_last = _is_last(chunk)
        if is_last:
            self._disk.record.snapshot_completed(request.snapshot)
        try:
            next_offset = write_chunk(self._files, chunk)
        except DiskFullError:
            self._happened["snapshots without space"] += 1
            self._disk.record.snapshot_abandoned()
            next_offset = 0
        else:
            index = request.snapshot.index
            if next_offset == 0:
                self._disk.record.snapshot_abandoned()
            if next_offset == 0 and not self._may_send_damaged(chunk.sender, index):
                raise InvariantError(
                    f"the pieces of the snapshot of {index} that a node got from {chunk.sender} "
                    "are not one snapshot"
                )
            self._happened["pieces of snapshots received"] += 1
            self._happened["snapshots received"] += is_last and next_offset > 0
        self._check_newest()
        return lambda: self._node.replica.chunk_written(chunk, next_offset, self._clock.now)

    def _check_newest(self) -> None:
        newest = self._files.newest
        self._disk.record.snapshot_stored(None if newest is None else newest.metadata)

    # ------------------------------------------------------------------ restoring

    def _begin_restoring(self, snapshot: SnapshotMetadata) -> _Action:
        newest = self._files.newest
        assert newest is not None
        # The node will soon learn of a newer one and ask for that instead.
        if newest.metadata == snapshot:
            self._sections = self._files.sections()
            self._add(self._draw_short_time, partial(self._restore, self._sections))
        return lambda: None

    def _restore(self, sections: Iterator[bytes]) -> _Action:
        if sections is not self._sections:
            return lambda: None
        section = next(sections, None)
        if section is None:
            return lambda: None
        return partial(self._restored, sections, section)

    def _restored(self, sections: Iterator[bytes], section: bytes) -> None:
        if sections is not self._sections:
            return
        before = self._node.state
        self._node.replica.restore(section, self._clock.now)
        if self._node.state is not before:
            self._happened["states restored"] += 1
            self._note_state()
        self._add(self._draw_short_time, partial(self._restore, sections))

    def _note_state(self) -> None:
        state = self._node.state
        self.states.append(AppliedState(state.last_applied, state.digest()))


def _is_last(chunk: ReceivedChunk) -> bool:
    return chunk.request.offset + len(chunk.request.data) == chunk.request.size
