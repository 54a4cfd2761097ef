"""The state that Raft keeps on disk, and how much of it is durable.

This is Figure 2's persistent state: `current_term`, `voted_for` and the log. Changes are made in
memory and handed out as numbered writes, one at a time. Changes during a write go into the next
writes, which complete in order.

The durable index is subtle. A truncation lowers it at once, and also caps the index that the write
in flight can confirm, because some of that write's entries may have been replaced. Only a write
issued after the truncation raises the index again. A snapshot on the disk confirms everything that
it covers, even if the log's own writes lag behind it.
"""

from collections.abc import Sequence

from quorate.raft.configuration import NodeId
from quorate.raft.entry import LARGE_DATA_BYTES, Entry
from quorate.raft.log import RaftLog
from quorate.raft.ready import DurableState, LogWrite
from quorate.raft.records import Promise
from quorate.raft.settings import Settings
from quorate.raft.snapshot import LogStart, SnapshotMetadata


class Persistence:
    """Term, vote and log, and how much of them is durable.

    Args:
        durable: what the disk holds.
        settings: how much one write may hold.
    """

    def __init__(self, durable: DurableState, settings: Settings) -> None:
        self._max_write_bytes = settings.max_write_bytes
        self._trailing_bytes = settings.trailing_bytes
        self._max_held_bytes = settings.max_held_bytes
        self.held_after = durable.start.index
        """See `Raft.hold_log`. After a restart, its caller may still need the whole log."""
        self.current_term = durable.term
        self.voted_for = durable.voted_for
        self.log = RaftLog(durable.start, durable.snapshot, durable.entries)
        # A crash may have come between the snapshot and the write that shortens the log.
        self._shorten_log(durable.snapshot)
        self.snapshot_size = durable.snapshot_size
        """Bytes of the newest snapshot; 0 if there is none that could be sent."""
        self.previous_index = durable.snapshot.index
        """The last index of the previous snapshot; older snapshots are not kept."""
        self.durable_index = self.log.last_index
        self._issued = 0
        self._completed = 0
        self._in_flight_last_index = 0
        """The last index that the write in flight will make durable."""
        self._first_unwritten = self.log.last_index + 1
        self._written_start: LogStart = durable.start
        """Where the log begins on the disk, once all writes that were issued are on it."""
        self._start_write = 0
        """The number of the write that records `_written_start`."""
        self._vote_write = 0
        """The number of the write that makes the newest term and vote durable."""

    # ------------------------------------------------------------------ changes

    def adopt_term(self, term: int) -> None:
        """Enters a newer term, without a vote."""
        assert term > self.current_term, "terms never go back"
        self.current_term = term
        self.voted_for = None
        self._vote_write = self._issued + 1

    def vote(self, candidate: NodeId) -> None:
        """Casts this term's vote."""
        assert self.voted_for in (None, candidate), "one vote in each term (Raft §5.2)"
        if self.voted_for is None:
            self.voted_for = candidate
            self._vote_write = self._issued + 1

    def append(self, entries: Sequence[Entry]) -> None:
        """Adds entries after the last one."""
        for entry in entries:
            self.log.append(entry)

    def truncate_from(self, index: int) -> None:
        """Removes a conflicting suffix of the log."""
        self.log.truncate_from(index)
        self.durable_index = min(self.durable_index, index - 1)
        self._in_flight_last_index = min(self._in_flight_last_index, index - 1)
        self._first_unwritten = min(self._first_unwritten, index)

    def compact(self, snapshot: SnapshotMetadata, size: int) -> None:
        """Replaces log entries by a snapshot that is on the disk.

        1. The disk holds the snapshot, so everything that it covers is durable.
        2. Entries after it are as durable as they were. Entries before the log's new start that
           were not written yet are not written any more.
        3. If no entries are left, the effect is that of a truncation: a write in flight confirms
           nothing after the snapshot.

        A crash before the next write leaves the new snapshot beside the old log. The same rule
        combines them at the next start.

        Args:
            snapshot: its metadata; not older than the current one.
            size: its size in bytes.
        """
        self.previous_index = self.log.snapshot.index
        self._shorten_log(snapshot)
        self.snapshot_size = size
        last_index = self.log.last_index
        self.durable_index = min(max(self.durable_index, snapshot.index), last_index)
        self._in_flight_last_index = min(self._in_flight_last_index, last_index)
        self._first_unwritten = min(
            max(self._first_unwritten, self.log.first_index), last_index + 1
        )

    def _shorten_log(self, snapshot: SnapshotMetadata) -> None:
        self.log.compact(
            snapshot,
            trailing_bytes=self._trailing_bytes,
            held_after=self.held_after,
            max_held_bytes=self._max_held_bytes,
        )

    def lose_snapshot(self) -> None:
        """Notes that the newest snapshot cannot be read any more, so none can be sent."""
        self.snapshot_size = 0

    # ------------------------------------------------------------------ writes

    @property
    def log_start_is_durable(self) -> bool:
        """Whether the log on disk has the same start as the log in memory."""
        return self.log.start == self._written_start and self._start_write <= self._completed

    @property
    def has_write(self) -> bool:
        """Whether there is something to write, and no write in flight."""
        return self._issued == self._completed and (
            self._first_unwritten <= self.log.last_index
            or self._vote_write > self._issued
            or self.log.start != self._written_start
        )

    def take_write(self) -> LogWrite | None:
        """Returns the next write; None if there is nothing to write or a write is in flight."""
        if not self.has_write:
            return None
        has_entries = self._first_unwritten <= self.log.last_index
        start = None if self.log.start == self._written_start else self.log.start
        self._issued += 1
        if start is not None:
            self._start_write = self._issued
        entries: tuple[Entry, ...] = ()
        if has_entries:
            entries = self.log.slice_bytes(self._first_unwritten, self._max_write_bytes)
        self._first_unwritten += len(entries)
        self._in_flight_last_index = self._first_unwritten - 1
        self._written_start = self.log.start
        return LogWrite(
            number=self._issued,
            term=self.current_term,
            voted_for=self.voted_for,
            entries=entries,
            start=start,
            is_large=len(entries) == 1 and len(entries[0].data) > LARGE_DATA_BYTES,
        )

    def complete(self, number: int) -> None:
        """Records that the write of this number is durable."""
        assert number == self._issued == self._completed + 1, "writes complete once and in order"
        self._completed = number
        self.durable_index = max(self.durable_index, self._in_flight_last_index)

    # ------------------------------------------------------------------ durability promises

    def promise_of_vote(self) -> Promise:
        """Promises that the current term and vote are durable."""
        return Promise(self._vote_write, 0)

    def promise_of_entries(self, last_index: int) -> Promise:
        """Promises that the log is durable up to `last_index`, and current term and vote too."""
        return Promise(self._vote_write, last_index)

    def is_kept(self, promise: Promise) -> bool:
        """Whether the disk holds what was promised in the current term."""
        return promise.write <= self._completed and promise.last_index <= self.durable_index
