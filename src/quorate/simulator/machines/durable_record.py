"""Tracks what a server's disk must contain, and checks the server against that record.

The record is built from the writes alone, independently of the storage code under test. It detects
data loss long before a client could, by answering two questions:

1. After a restart: did the server recover everything that was fsynced, and nothing that was never
   written? An entry may be missing from the log only if a snapshot covers it.
2. Before a message is sent: is everything that the message promises on disk (a vote, appended
   entries, a received snapshot)?

`invariants` checks that a snapshot covers only committed entries.
"""

from collections.abc import Iterator

from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.entry import Entry
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    InstallSnapshot,
    InstallSnapshotAnswer,
    PeerMessage,
    RequestVote,
    RequestVoteAnswer,
    SnapshotNeeded,
)
from quorate.raft.ready import DurableState, LogWrite
from quorate.raft.server_state import ServerState
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.simulator.violations import InvariantError


class _DurableLog:
    """A simple model of the storage code: one server's term, vote and log, built from writes."""

    def __init__(self) -> None:
        self.term = 0
        self.voted_for: NodeId | None = None
        self.start = LogStart(index=0, term=0)
        self.entries: list[Entry] = []

    def __str__(self) -> str:
        last = self.start.index + len(self.entries)
        return (
            f"term {self.term}, vote {self.voted_for} and entries {self.start.index + 1} to {last}"
        )

    def copy(self) -> _DurableLog:
        log = _DurableLog()
        log.term, log.voted_for, log.start = self.term, self.voted_for, self.start
        log.entries = list(self.entries)
        return log

    def term_at(self, index: int) -> int | None:
        """Returns the term of an entry in the log or just before its start; None if unknown."""
        if index == self.start.index:
            return self.start.term
        position = index - self.start.index - 1
        return self.entries[position].term if 0 <= position < len(self.entries) else None

    def write(self, write: LogWrite) -> int:
        """Applies a write; returns how many entries it has replaced."""
        self.term, self.voted_for = write.term, write.voted_for
        replaced = 0
        if write.start is not None:
            replaced += self._start_after(write.start)
        if write.entries:
            position = write.entries[0].index - self.start.index - 1
            replaced += len(self.entries) - position
            self.entries[position:] = write.entries
        return replaced

    def _start_after(self, start: LogStart) -> int:
        """Drops all entries up to `start`; returns how many later entries were dropped too."""
        is_held = self.term_at(start.index) == start.term
        keep = start.index - self.start.index if is_held else len(self.entries)
        dropped = len(self.entries[max(0, start.index - self.start.index) : keep])
        del self.entries[:keep]
        self.start = start
        return dropped

    def joined_with(self, snapshot: SnapshotMetadata | None) -> _DurableLog:
        """Returns the log that a restart builds from this log and a snapshot (Raft §7)."""
        if snapshot is None or self.term_at(snapshot.index) == snapshot.term:
            return self
        log = self.copy()
        log.start, log.entries = LogStart(snapshot.index, snapshot.term), []
        if log.term < snapshot.term:
            log.term, log.voted_for = snapshot.term, None
        return log

    def equals(self, found: DurableState) -> bool:
        return (self.term, self.voted_for, self.start, self.entries) == (
            found.term,
            found.voted_for,
            found.start,
            list(found.entries),
        )


class DurableRecord:
    """The fsynced writes and the snapshots that one disk must contain."""

    def __init__(self, node: NodeId) -> None:
        self.overwritten = 0
        """How many synced entries were replaced by others, or by a snapshot."""
        self.snapshot: SnapshotMetadata | None = None
        """The newest durable snapshot."""
        self._node = node
        self._log = _DurableLog()
        self._unsynced: LogWrite | None = None
        self._unfinished: SnapshotMetadata | None = None
        self._damaged: SnapshotMetadata | None = None
        self._replaced: SnapshotMetadata | None = None  # the predecessor of the newest snapshot
        self._has_unnoticed_damage = False
        self._votes: dict[int, NodeId] = {}
        self._offers: dict[tuple[NodeId, int], InstallSnapshot] = {}

    @property
    def lacks_snapshot(self) -> bool:
        """Whether the newest snapshot is damaged and was not replaced yet."""
        return self._damaged is not None or self._has_unnoticed_damage

    def holds(self, index: int, term: int) -> bool:
        """Whether the entry of this index and term is synced, or in a durable snapshot."""
        return self._covers(index) or (index > 0 and self._log.term_at(index) == term)

    def _covers(self, index: int) -> bool:
        return self.snapshot is not None and index <= self.snapshot.index

    def configurations_after(self, index: int) -> Iterator[Configuration]:
        """Yields the configurations that a restart may find in the log after an entry."""
        for log in self._possible_logs():
            for entry in log.entries:
                if entry.index > index and entry.configuration is not None:
                    yield entry.configuration

    # ------------------------------------------------------------------ the disk

    def written(self, write: LogWrite) -> None:
        """Records a write that is not synced yet."""
        self._unsynced = write

    def synced(self) -> None:
        """Records that the last write is durable."""
        write, self._unsynced = self._unsynced, None
        assert write is not None, "a sync follows a write"
        if write.start is not None and not self._covers(write.start.index):
            raise InvariantError(
                f"node {self._node} has dropped entries up to {write.start.index} from its log, "
                f"but its disk holds the snapshot {self.snapshot}"
            )
        self.overwritten += self._log.write(write)

    def snapshot_completed(self, snapshot: SnapshotMetadata) -> None:
        """Records that the last part of a snapshot is about to be written."""
        if self._has_unnoticed_damage or not self._covers(snapshot.index):
            self._unfinished = snapshot

    def snapshot_abandoned(self) -> None:
        """Records that the snapshot ran out of space, or that its parts did not match."""
        self._unfinished = None

    def snapshot_stored(self, newest: SnapshotMetadata | None) -> None:
        """Checks which snapshot the storage code considers the newest durable one."""
        if newest == self.snapshot:
            if newest == self._unfinished:
                self._has_unnoticed_damage = False  # the snapshot was taken again
            self._unfinished = None
        elif newest is None or newest != self._unfinished:
            raise InvariantError(
                f"node {self._node} has {newest} as its newest snapshot, but expected is "
                f"{self._unfinished or self.snapshot}"
            )
        else:
            self._replaced = self.snapshot
            self.snapshot, self._unfinished, self._damaged = newest, None, None
            self._has_unnoticed_damage = False

    def snapshot_damaged(self, *, is_noticed: bool) -> None:
        """Records that the newest snapshot is damaged; if noticed, the server relies on its log."""
        if is_noticed:
            self._damaged, self.snapshot, self._unfinished = self.snapshot, None, None
        self._has_unnoticed_damage = not is_noticed

    def recovered(self, found: DurableState) -> bool:
        """Checks what a server recovered from its disk at startup.

        Returns:
            Whether the server found a write or a snapshot that was never fsynced. That is allowed,
            and the data counts as durable from then on.

        Raises:
            InvariantError: the server found data that was never written, or lost fsynced data.
        """
        self._offers.clear()
        if self._has_unnoticed_damage:
            self._damaged, self.snapshot = self.snapshot, None
            self._has_unnoticed_damage = False
        snapshot = found.snapshot if found.snapshot.index else None
        expected = {self.snapshot, self._unfinished}
        if self._damaged is not None and self._replaced is not None:
            # The crash may have undone the deletion of the previous snapshot. That snapshot is
            # valid too, together with the log that follows it.
            expected.add(self._replaced)
        for log in self._possible_logs():
            fits_lost = found.snapshot_is_lost and self._is_start_without_snapshot(found.start, log)
            fits = not found.snapshot_is_lost and snapshot in expected
            if (fits or fits_lost) and log.joined_with(snapshot).equals(found):
                was_synced = log is self._log and (fits_lost or snapshot == self.snapshot)
                self._log = log.joined_with(snapshot)
                if not fits_lost:
                    self.snapshot, self._damaged = snapshot, None
                self._unsynced = self._unfinished = None
                return not was_synced
        raise InvariantError(
            f"node {self._node} found term {found.term}, vote {found.voted_for}, entries "
            f"{found.start.index + 1} to {found.start.index + len(found.entries)} and "
            f"{'no' if found.snapshot_is_lost else 'the'} snapshot of {found.snapshot.index} on "
            f"its disk, where {self._log} and the snapshot {self.snapshot} had been synced"
        )

    def _is_start_without_snapshot(self, start: LogStart, log: _DurableLog) -> bool:
        """Whether a log starts where it must when the snapshot before it is damaged."""
        damaged = self._damaged
        if damaged is None:
            return False
        if log.term_at(damaged.index) == damaged.term:
            return start == log.start
        return start == LogStart(damaged.index, damaged.term)

    def _possible_logs(self) -> Iterator[_DurableLog]:
        """Yields the logs that a restart may find: without the unsynced write, and with it."""
        yield self._log
        if self._unsynced is not None:
            log = self._log.copy()
            log.write(self._unsynced)
            yield log

    # ------------------------------------------------------------------ promises

    def offered(self, sender: NodeId, offer: InstallSnapshot) -> None:
        """Records a snapshot chunk from a leader, so that the reply can be checked."""
        self._offers[sender, offer.id] = offer

    def check(self, to: NodeId, message: PeerMessage, raft: ServerState) -> None:
        """Checks a message that the server is about to send.

        Raises:
            InvariantError: the message promises something that would not survive a crash.
        """
        match message:
            case RequestVote(term=term):
                self._check_vote(term, self._node)
            case RequestVoteAnswer(term=term, vote_granted=True):
                self._check_vote(term, to)
            case AppendEntries(term=term) | SnapshotNeeded(term=term):
                self._check_term(message, term)
            case InstallSnapshot(term=term, snapshot=snapshot):
                self._check_term(message, term)
                self._check_snapshot(snapshot)
            case AppendEntriesAnswer(term=term, success=True, match_index=match_index):
                self._check_term(message, term)
                # In a later term the entry may have been replaced, and the answer no longer counts.
                if match_index and term == raft.current_term:
                    self._check_entry(match_index, raft.term_at(match_index))
            case InstallSnapshotAnswer(id=request_id, term=term, next_offset=next_offset):
                self._check_term(message, term)
                offer = self._offers[to, request_id]
                if next_offset == offer.size and term == offer.term:
                    self._check_entry(offer.snapshot.index, offer.snapshot.term)

    def _check_term(self, message: PeerMessage, term: int) -> None:
        if self._log.term < term:
            raise InvariantError(
                f"node {self._node} sends {type(message).__name__} of term {term}, but its disk "
                f"holds term {self._log.term}"
            )

    def _check_vote(self, term: int, candidate: NodeId) -> None:
        # "Each server will vote for at most one candidate in a given term" (§5.2).
        given = self._votes.setdefault(term, candidate)
        if given != candidate:
            raise InvariantError(
                f"node {self._node} votes for {candidate} in term {term}, after it had voted for "
                f"{given}"
            )
        log = self._log
        if log.term < term or (log.term == term and log.voted_for != candidate):
            raise InvariantError(
                f"node {self._node} votes for {candidate} in term {term}, but its disk holds "
                f"term {log.term} and a vote for {log.voted_for}"
            )

    def _check_entry(self, index: int, term: int | None) -> None:
        if not self._covers(index) and (term is None or not self.holds(index, term)):
            raise InvariantError(
                f"node {self._node} acknowledges entry {index} of term {term}, but it is not "
                "on its disk"
            )

    def _check_snapshot(self, snapshot: SnapshotMetadata) -> None:
        if not self._covers(snapshot.index):
            raise InvariantError(
                f"node {self._node} sends a snapshot that ends with entry {snapshot.index}, "
                f"but its disk holds the snapshot {self.snapshot}"
            )
