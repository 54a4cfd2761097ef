"""The disk of a simulated server, together with the record of what it must hold."""

import random

from quorate.raft.configuration import Member, NodeId
from quorate.storage.errors import CorruptionError
from quorate.storage.frames import TornTail, scan_frames
from quorate.storage.segments import segment_name, segment_numbers
from quorate.storage.store import Store
from quorate.testing.simulator.errors import InvariantError
from quorate.testing.simulator.machines.durable_record import DurableRecord
from quorate.testing.simulator.machines.memory_disk import MemoryDisk
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.settings import ServerSettings

CLUSTER_ID = "simulated"


class ServerDisk:
    """A disk that can be damaged, and be replaced by an empty one.

    Args:
        node: the id of the server.
        founders: the members that the cluster is started with; none if the server joins later.
        scheduler: virtual time.
        rng: decides what is damaged, and how long syncs take.
        settings: the settings of the server.

    Attributes:
        files: the files on it.
        record: what they must hold.
        data_id: the id of the data directory.
    """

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
        """How many bytes all of its files have."""
        return sum(self.files.open(name).size for name in self.files.names())

    def open_store(self) -> Store:
        """Opens the store as a start does.

        Raises:
            InvariantError: a torn tail is left. Later writes usually cover it, so that it would do
                harm only in rare runs.
        """
        store = Store.open(self.files, segment_size=self._settings.segment_size)
        last = self.files.open(segment_name(segment_numbers(self.files)[-1]))
        if isinstance(scan_frames(last.read_all()).tail, TornTail):
            raise InvariantError(f"node {self._node} has not cut off the torn tail of its log")
        return store

    def record_of(self, data_id: str) -> DurableRecord | None:
        """Returns what a data directory must hold, or must have held when it was lost."""
        return self.record if data_id == self.data_id else self._lost_records.get(data_id)

    def replace(self, founders: tuple[Member, ...] = ()) -> None:
        """Replaces the disk by an empty one; without founders, the node has to join."""
        self._lost_records[self.data_id] = self.record
        self._initialize(founders)

    def stall(self, duration_us: int) -> None:
        """Lets no sync end for a while."""
        self._stalled_until = self._scheduler.now + duration_us

    def draw_sync_time(self) -> int:
        """Draws how long a sync takes, in virtual microseconds."""
        duration = 20 + self._rng.randrange(self._settings.sync_us)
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
        """Changes a byte of the only snapshot; the server notices it now, or when it sends it."""
        if not is_noticed:
            assert self.record.snapshot is not None
            self._damaged_snapshots.add(self.record.snapshot.index)
        self.record.snapshot_damaged(is_noticed=is_noticed)
        self.files.damage(self._snapshot_files()[0], self._rng)

    def may_send_damaged(self, index: int) -> bool:
        """Whether the snapshot of an index was damaged without being noticed at once."""
        return index in self._damaged_snapshots

    def draw_damage_to_log(self) -> tuple[str, int] | None:
        """Chooses a segment of the log, and the offset before which a byte of it may change.

        The newest write stays as it is: damage there looks like a write that was never synced.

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
        """Changes a byte of a segment, and checks that a start notices it.

        Raises:
            InvariantError: the log can be opened.
        """
        self.files.damage(name, self._rng, before=before)
        try:
            self.open_store()
        except CorruptionError:
            return
        raise InvariantError(f"node {self._node} has not noticed that its log is damaged")
