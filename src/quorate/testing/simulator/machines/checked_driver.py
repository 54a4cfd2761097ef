"""The driver of a simulated server: compares each step with the record of what is durable."""

from collections import Counter
from collections.abc import Callable

import msgspec

from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.raft.ready import Envelope
from quorate.storage.store import Store
from quorate.testing.simulator.errors import InvariantError
from quorate.testing.simulator.machines.clock import ServerClock
from quorate.testing.simulator.machines.disk_jobs import DiskJob, SendChunk, WriteChunk, WritePart
from quorate.testing.simulator.machines.driver import MemoryDriver
from quorate.testing.simulator.machines.server_disk import ServerDisk


class AppliedState(msgspec.Struct, frozen=True):
    """The digest of a server's state after an entry."""

    last_applied: int
    digest: bytes

    @classmethod
    def of(cls, node: Node) -> "AppliedState":
        return cls(node.state.last_applied, node.state.digest())


class CheckedDriver(MemoryDriver):
    """Raises `InvariantError` if a message promises more than the disk holds.

    Args:
        node: the node.
        store: its open store.
        clock: the clock of its server.
        transmit: sends a message to another server.
        disk: the disk of the store, with the record of what it must hold.
        happened: counts events by name.
        may_send_damaged: whether the snapshot of an index that a server sends may be damaged.
        states: collects each state whose snapshot begins, and each restored state.
    """

    def __init__(
        self,
        node: Node,
        store: Store,
        clock: ServerClock,
        transmit: Callable[[Envelope], None],
        *,
        disk: ServerDisk,
        happened: Counter[str],
        may_send_damaged: Callable[[NodeId, int], bool],
        states: list[AppliedState],
    ) -> None:
        super().__init__(node, store, clock, transmit)
        self._states = states
        self._files = disk.files
        self._record = disk.record
        self._happened = happened
        self._may_send_damaged = may_send_damaged

    def _send(self, envelope: Envelope) -> None:
        self._record.check(envelope.to, envelope.message, self.node.raft)
        super()._send(envelope)

    def append(self) -> None:
        assert self.write is not None
        self._record.written(self.write)
        super().append()

    def sync(self) -> None:
        failed_syncs = self._files.failed_syncs
        super().sync()
        if self._files.failed_syncs != failed_syncs:
            # The loss would show only if the power failed before a snapshot covered the write.
            raise InvariantError("a node has called a write durable after its sync had failed")
        self._record.synced()

    def _add_job(self, job: DiskJob) -> None:
        applied = self.node.state.last_applied
        if isinstance(job, WritePart) and job.part.is_first and job.part.metadata.index == applied:
            self._states.append(AppliedState.of(self.node))
        super()._add_job(job)

    def run_job(self) -> None:
        match job := self.jobs[0]:
            case WritePart():
                self._write_part(job)
            case WriteChunk():
                self._write_chunk(job)
            case _:
                super().run_job()
                if isinstance(job, SendChunk) and job.found_damage:
                    self._happened["damaged snapshots replaced"] += 1

    def report_job(self) -> None:
        job, state = self.jobs[0], self.node.state
        super().report_job()
        if isinstance(job, WritePart) and not job.found_no_space:
            self._happened["parts of snapshots written"] += 1
            self._happened["snapshots taken"] += job.stored is not None
        if self.node.state is not state:
            self._happened["states restored"] += 1
            self._states.append(AppliedState.of(self.node))

    def _write_part(self, job: WritePart) -> None:
        if job.is_last:
            self._record.snapshot_completed(job.part.metadata)
        super().run_job()
        if job.found_no_space:
            self._happened["snapshots without space"] += 1
            self._record.snapshot_abandoned()
        self._check_newest_snapshot()

    def _write_chunk(self, job: WriteChunk) -> None:
        sender, snapshot = job.chunk.sender, job.chunk.request.snapshot
        if job.is_last:
            self._record.snapshot_completed(snapshot)
        super().run_job()
        if job.next_offset == 0:
            self._record.snapshot_abandoned()
        if job.found_no_space:
            self._happened["snapshots without space"] += 1
        elif job.next_offset == 0 and not self._may_send_damaged(sender, snapshot.index):
            raise InvariantError(
                f"the pieces of the snapshot of {snapshot.index} that a node got from {sender} "
                "are not one snapshot"
            )
        else:
            self._happened["pieces of snapshots received"] += 1
            self._happened["snapshots received"] += job.is_last and job.next_offset > 0
        self._check_newest_snapshot()

    def _check_newest_snapshot(self) -> None:
        newest = self.store.snapshots.newest
        self._record.snapshot_stored(None if newest is None else newest.metadata)
