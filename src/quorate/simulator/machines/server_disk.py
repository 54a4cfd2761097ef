"""A simulated server's disk, and a driver that checks how the node uses the disk.

A `ServerDisk` combines the files (`memory_disk`) with a record of what they must contain
(`durable_record`). `CheckedDriver` adds each write to that record, and checks each outgoing message
and each snapshot against the record.
"""

import random
from collections import Counter
from collections.abc import Callable

import msgspec

from quorate.node.node import Node
from quorate.raft.configuration import Member, NodeId
from quorate.raft.ready import Envelope
from quorate.simulator.machines.driver import (
    DiskTask,
    MemoryDriver,
    SendChunk,
    WriteChunk,
    WritePart,
)
from quorate.simulator.machines.durable_record import DurableRecord
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.simulator.machines.scheduler import Scheduler, ServerClock
from quorate.simulator.settings import ServerSettings
from quorate.simulator.violations import InvariantError
from quorate.storage.errors import CorruptionError
from quorate.storage.frames import TornTail, scan_frames
from quorate.storage.segments import segment_name, segment_numbers
from quorate.storage.store import Store

CLUSTER_ID = "simulated"


class ServerDisk:
    """A disk that can be damaged, and be replaced by an empty one."""

    def __init__(
        self,
        node: NodeId,
        founders: tuple[Member, ...],
        *,
        scheduler: Scheduler,
        rng: random.Random,
        settings: ServerSettings,
    ) -> None:
        self._node = node
        self._scheduler = scheduler
        self._rng = rng
        self.sync_us = settings.sync_us
        """The longest normal duration of an fsync. It may be changed at any time."""
        self._settings = settings
        self._stalled_until = 0
        self._damaged_snapshots: set[int] = set()
        self._lost_records: dict[str, DurableRecord] = {}
        self._initialize(founders)

    def _initialize(self, founders: tuple[Member, ...]) -> None:
        self.files = MemoryDisk()
        self.record = DurableRecord(self._node)
        number = len(self._lost_records) + 1
        self.data_id = f"data-{self._node}" + f"-{number}" * (number > 1)
        Store.initialize(
            self.files,
            cluster_id=CLUSTER_ID,
            node=self._node,
            data_id=self.data_id,
            members=founders,
            segment_size=self._settings.segment_size,
        )

    @property
    def used(self) -> int:
        """The total size of all files in bytes."""
        return sum(self.files.open(name).size for name in self.files.names())

    def open_store(self, release: str = "") -> Store:
        """Opens the store, as a server does at startup.

        Raises:
            InvariantError: recovery left a torn tail in the log. This is checked directly because
                later writes usually overwrite the tail, so it would rarely cause visible harm.
        """
        store = Store.open(self.files, segment_size=self._settings.segment_size, release=release)
        last = self.files.open(segment_name(segment_numbers(self.files)[-1]))
        if isinstance(scan_frames(last.read_all()).tail, TornTail):
            raise InvariantError(f"node {self._node} has not cut off the torn tail of its log")
        return store

    def record_of(self, data_id: str) -> DurableRecord | None:
        """Returns what a data directory must hold, or must have held when it was lost."""
        return self.record if data_id == self.data_id else self._lost_records.get(data_id)

    def replace(self, founders: tuple[Member, ...] = ()) -> None:
        """Replaces the disk with an empty one. If `founders` is empty, the node has to join."""
        self._lost_records[self.data_id] = self.record
        self._initialize(founders)

    def stall(self, duration_us: int) -> None:
        """Blocks all fsyncs for a while."""
        self._stalled_until = self._scheduler.now + duration_us

    def draw_sync_time(self) -> int:
        """Returns a random fsync duration, in virtual microseconds."""
        duration = 20 + self._rng.randrange(self.sync_us)
        if self._rng.random() < self._settings.slow_sync:
            duration *= 2 + self._rng.randrange(99)
        return max(0, self._stalled_until - self._scheduler.now) + duration

    # ------------------------------------------------------------------ damage

    @property
    def has_one_snapshot(self) -> bool:
        """Whether there is a snapshot, and no other one that could replace it."""
        return len(self._snapshot_files()) == 1

    def _snapshot_files(self) -> list[str]:
        return [name for name in self.files.names() if name.endswith(".snapshot")]

    def damage_snapshot(self, *, is_noticed: bool) -> None:
        """Corrupts a byte of the only snapshot.

        With `is_noticed`, the server detects this now; otherwise when it sends the snapshot.
        """
        if not is_noticed:
            assert self.record.snapshot is not None
            self._damaged_snapshots.add(self.record.snapshot.index)
        self.record.snapshot_damaged(is_noticed=is_noticed)
        self.files.damage(self._snapshot_files()[0], self._rng)

    def may_send_damaged(self, index: int) -> bool:
        """Whether the snapshot of an index was damaged without being noticed at once."""
        return index in self._damaged_snapshots

    def draw_damage_to_log(self) -> tuple[str, int] | None:
        """Chooses a log segment, and an offset before which a byte may be corrupted.

        The newest write is excluded, because corruption there looks like an unsynced write.

        Returns:
            None if there is only the newest write.
        """
        numbers = segment_numbers(self.files)
        number = self._rng.choice(
            numbers[-2:] if numbers[-1] - numbers[0] < len(numbers) else numbers[-1:]
        )
        name = segment_name(number)
        frames = scan_frames(self.files.open(name).read_all()).frames
        before = frames[-1].offset if number == numbers[-1] else frames[-1].end
        return (name, before) if before else None

    def damage_log(self, name: str, before: int) -> None:
        """Corrupts one byte of a segment, and checks that recovery detects it.

        Raises:
            InvariantError: the log still opens.
        """
        self.files.damage(name, self._rng, before=before)
        try:
            self.open_store()
        except CorruptionError:
            return
        raise InvariantError(f"node {self._node} has not noticed that its log is damaged")


class AppliedState(msgspec.Struct, frozen=True):
    """The digest of a server's state after an entry."""

    last_applied: int
    digest: bytes

    @classmethod
    def of(cls, node: Node) -> AppliedState:
        return cls(node.state.last_applied, node.state.digest())


class CheckedDriver(MemoryDriver):
    """A driver that raises `InvariantError` if a message promises more than is on disk.

    Args:
        may_send_damaged: returns whether a given server's snapshot at a given index may be corrupt.
        states: collects the node's state whenever a snapshot is started or restored.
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

    def _add_disk_task(self, task: DiskTask) -> None:
        applied = self.node.state.last_applied
        if (
            isinstance(task, WritePart)
            and task.part.is_first
            and task.part.metadata.index == applied
        ):
            self._states.append(AppliedState.of(self.node))
        super()._add_disk_task(task)

    def run_disk_task(self) -> None:
        match task := self.disk_tasks[0]:
            case WritePart():
                self._write_part(task)
            case WriteChunk():
                self._write_chunk(task)
            case _:
                super().run_disk_task()
                if isinstance(task, SendChunk) and task.found_damage:
                    self._happened["damaged snapshots replaced"] += 1

    def report_disk_task(self) -> None:
        task, state = self.disk_tasks[0], self.node.state
        super().report_disk_task()
        if isinstance(task, WritePart) and not task.found_no_space:
            self._happened["parts of snapshots written"] += 1
            self._happened["snapshots taken"] += task.stored is not None
        if self.node.state is not state:
            self._happened["states restored"] += 1
            self._states.append(AppliedState.of(self.node))

    def _write_part(self, task: WritePart) -> None:
        if task.is_last:
            self._record.snapshot_completed(task.part.metadata)
        super().run_disk_task()
        if task.found_no_space:
            self._happened["snapshots without space"] += 1
            self._record.snapshot_abandoned()
        self._check_newest_snapshot()

    def _write_chunk(self, task: WriteChunk) -> None:
        sender, snapshot = task.chunk.sender, task.chunk.request.snapshot
        if task.is_last:
            self._record.snapshot_completed(snapshot)
        super().run_disk_task()
        if task.next_offset == 0:
            self._record.snapshot_abandoned()
        if task.found_no_space:
            self._happened["snapshots without space"] += 1
        elif task.next_offset == 0 and not self._may_send_damaged(sender, snapshot.index):
            raise InvariantError(
                f"the pieces of the snapshot of {snapshot.index} that a node got from {sender} "
                "are not one snapshot"
            )
        else:
            self._happened["pieces of snapshots received"] += 1
            self._happened["snapshots received"] += task.is_last and task.next_offset > 0
        self._check_newest_snapshot()

    def _check_newest_snapshot(self) -> None:
        newest = self.store.snapshots.newest
        self._record.snapshot_stored(None if newest is None else newest.metadata)
