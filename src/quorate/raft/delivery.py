"""Tracks which committed entries the layer above has received, and what it gets next.

Committed entries are handed out in order and in batches. An installed snapshot is handed out
instead of the entries that it covers. No entries follow until that snapshot has been restored.

If an entry is slow to apply, the layer above (the replica) hands back the rest of the batch, and
receives it again later. Raft keeps replicating and voting during a restore or a slow entry.
"""

from quorate.raft.entry import Entry
from quorate.raft.log import RaftLog
from quorate.raft.snapshot import SnapshotMetadata


class Delivery:
    """Hands committed entries and snapshots to the layer above.

    Args:
        log: the source of the entries.
        max_bytes: the size limit for the entries in one batch, with their headers.
        max_waiting_bytes: the backlog beyond which `is_congested` is true.
        max_replayed_bytes: how much more the backlog may hold of the entries now in the log.

    Attributes:
        index: the last index that was handed out, in an entry or a snapshot.
        reads_ahead: whether the layer above waits for a later entry, so that any backlog is taken.
    """

    def __init__(
        self, log: RaftLog, *, max_bytes: int, max_waiting_bytes: int, max_replayed_bytes: int = 0
    ) -> None:
        self._log = log
        self._max_bytes = max_bytes
        self.index = log.snapshot.index
        self.reads_ahead = False
        self._snapshot: SnapshotMetadata | None = None
        self._restoring_index = 0
        self._max_waiting_bytes = max_waiting_bytes
        self._max_replayed_bytes = max_replayed_bytes
        self._last_index_at_start = log.last_index

    @property
    def awaits_restore(self) -> bool:
        """Whether a snapshot was installed, and is not restored yet."""
        return self._restoring_index > 0

    def has_pending(self, commit_index: int) -> bool:
        """Whether there is a batch or a snapshot to hand out."""
        return self._snapshot is not None or self.is_due(commit_index)

    def is_due(self, commit_index: int) -> bool:
        """Whether there are committed entries to hand out now."""
        return self.index < commit_index and not self._restoring_index

    def take_entries(self, commit_index: int) -> tuple[Entry, ...]:
        """Returns the next batch of committed entries."""
        if not self.is_due(commit_index):
            return ()
        entries = self._log.slice_bytes(self.index + 1, self._max_bytes, last=commit_index)
        self.index = entries[-1].index
        return entries

    def take_back(self, *, after: int) -> None:
        """Rewinds within the last batch, so that the entries after `after` are handed out again."""
        assert self._log.snapshot.index <= after <= self.index
        self.index = after

    def is_congested(self, commit_index: int) -> bool:
        """Whether the committed entries after the next one exceed `max_waiting_bytes`."""
        if commit_index <= self.index + 1 or self.reads_ahead:
            return False
        log, first = self._log, self.index + 2
        replayed = log.size_of(first, min(commit_index, self._last_index_at_start))
        exempt = min(replayed, self._max_replayed_bytes)
        return log.size_of(first, commit_index) - exempt > self._max_waiting_bytes

    def install(self, snapshot: SnapshotMetadata) -> None:
        """Makes the layer above continue after this snapshot."""
        assert snapshot.index >= self.index, "a snapshot never leads backwards"
        self.index = self._restoring_index = snapshot.index
        self._snapshot = snapshot

    def take_snapshot(self) -> SnapshotMetadata | None:
        """Returns the snapshot to restore, once."""
        snapshot, self._snapshot = self._snapshot, None
        return snapshot

    def restored(self, index: int) -> None:
        """Records that the snapshot of this index was restored.

        If a newer one was installed since, that has to be restored too. The layer above reads the
        disk's newest snapshot, so it may restore one that it has not been handed yet.
        """
        if index == self._restoring_index:
            self._restoring_index, self._snapshot = 0, None
