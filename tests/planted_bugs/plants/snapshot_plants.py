"""Bugs planted in the work on snapshots, from the state to the disk."""

import msgspec
import pytest

from quorate.kv.data.hashed_dict import Walk
from quorate.raft.core import Raft
from quorate.raft.delivery import Delivery
from quorate.raft.follower import incoming
from quorate.raft.log import RaftLog
from quorate.raft.persistence import Persistence
from quorate.raft.snapshot import LogStart
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage import restart, segments, wal
from quorate.storage.recovery import LogContents
from quorate.storage.snapshot_file import PacedFile
from quorate.storage.snapshots import Snapshots, named_snapshots
from quorate.storage.store import Store
from quorate.storage.wal import WriteAheadLog

# ---------------------------------------------------------------------- the state


def snapshot_lacks_sessions(patches):
    patches.setattr(SessionTable, "restore", lambda _self, _section: None)


def value_replaced_during_snapshot(patches):
    patches.setattr(Walk, "save", lambda *_: None)


def cluster_time_not_restored(patches):
    restore = ReplicatedState.restore

    def without_time(self, section):
        restore(self, section)
        if self.is_restored:
            self._time_ms = 0

    patches.setattr(ReplicatedState, "restore", without_time)


# ---------------------------------------------------------------------- what a snapshot covers


def snapshot_has_current_term(patches):
    snapshot_metadata = Raft.snapshot_metadata

    def of_current_term(self, index):
        metadata = snapshot_metadata(self, index)
        return msgspec.structs.replace(metadata, term=self.current_term)

    patches.setattr(Raft, "snapshot_metadata", of_current_term)


def snapshot_has_commit_index(patches):
    """Fewer entries may be applied."""
    snapshot_metadata = Raft.snapshot_metadata

    def of_committed(self, index):
        del index
        self._delivery.index, given_out = self.commit_index, self._delivery.index
        metadata = snapshot_metadata(self, self.commit_index)
        self._delivery.index = given_out
        return metadata

    patches.setattr(Raft, "snapshot_metadata", of_committed)


def log_starts_with_wrong_term(patches):
    """It has the term of the snapshot, though the log keeps some entries before that."""
    compact = RaftLog.compact

    def with_term_of_snapshot(self, snapshot, **limits):
        compact(self, snapshot, **limits)
        self.start = LogStart(self.start.index, snapshot.term)

    patches.setattr(RaftLog, "compact", with_term_of_snapshot)


def one_entry_too_many_dropped(patches):
    drop = RaftLog._drop

    def one_more(self, count):
        drop(self, count + 1)

    patches.setattr(RaftLog, "_drop", one_more)


# ---------------------------------------------------------------------- what must be durable


def log_dropped_before_snapshot_synced(patches):
    take_part = Replica.take_snapshot_part

    def too_early(self, now):
        part = take_part(self, now)
        if part is not None and part.is_first:
            self._raft.compact(part.metadata, 1, now)
        return part

    def append(self, write):
        self._log.append(write)

    patches.setattr(Replica, "take_snapshot_part", too_early)
    patches.setattr(Store, "append", append)


def snapshot_not_synced(patches):
    patches.setattr(PacedFile, "sync", lambda _self: None)


def _without_directory_sync(patches, owner, name):
    function = getattr(owner, name)

    def without_sync(*arguments, **named):
        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(MemoryDisk, "sync_directory", lambda _self: None)
            return function(*arguments, **named)

    patches.setattr(owner, name, without_sync)


def snapshot_name_not_synced(patches):
    _without_directory_sync(patches, Snapshots, "_make_newest")


def old_snapshot_removed_too_early(patches):
    write = Snapshots.write

    def without_the_old(self, part):
        if part.is_last:
            for named in named_snapshots(self._disk):
                self._disk.remove(named.name)
        return write(self, part)

    patches.setattr(Snapshots, "write", without_the_old)


def snapshot_acknowledged_too_early(patches):
    receive = Raft._receive_install_snapshot

    def too_early(self, sender, request):
        receive(self, sender, request)
        is_last = request.offset + len(request.data) == request.size
        if is_last and request.term == self.current_term:
            with pytest.MonkeyPatch.context() as inner:
                inner.setattr(Persistence, "is_kept", lambda _self, _promise: True)
                self._answer_chunk(sender, request, request.id, request.size)

    patches.setattr(Raft, "_receive_install_snapshot", too_early)


# ---------------------------------------------------------------------- the log's beginning


def log_start_not_recorded(patches):
    take_write = Persistence.take_write

    def without_start(self):
        write = take_write(self)
        return None if write is None else msgspec.structs.replace(write, start=None)

    patches.setattr(Persistence, "take_write", without_start)


def new_segment_lacks_log_start(patches):
    begin_segment = segments.begin_segment

    def without_start(disk, name, file, *, number, header, sequence):
        header = msgspec.structs.replace(header, start=LogStart(0, 0))
        return begin_segment(disk, name, file, number=number, header=header, sequence=sequence)

    patches.setattr(wal, "begin_segment", without_start)


def segments_removed_too_early(patches):
    """All but the active one are removed as soon as the log is shortened."""
    sync = WriteAheadLog.sync

    def eager(self):
        sync(self)
        if self._live.start.index > 0:
            self._first_live_segment = self._active.number

    patches.setattr(WriteAheadLog, "sync", eager)


def restart_keeps_replaced_entries(patches):
    behind = restart._empty_log_after

    def keeping(log, end):
        kept = behind(log, end)
        rest = tuple(entry for entry in log.entries if entry.index > end.index)
        return LogContents(kept.term, kept.voted_for, kept.start, rest)

    patches.setattr(restart, "_empty_log_after", keeping)


def restart_ignores_snapshot(patches):
    patches.setattr(restart, "_empty_log_after", lambda log, _end: log)


# ---------------------------------------------------------------------- from the leader


def older_snapshot_installed(patches):
    def install(self, snapshot):
        self.index = self._restoring_index = snapshot.index
        self._snapshot = snapshot

    def take_over(self, snapshot, size):
        if snapshot.index > self.snapshot.index:
            self._delivery.install(snapshot)
            self.commit_index = max(self.commit_index, snapshot.index)
            self._persistence.compact(snapshot, size)

    patches.setattr(Delivery, "install", install)
    patches.setattr(Raft, "_install_snapshot", take_over)


def pieces_of_snapshots_mixed(patches):
    patches.setattr(incoming, "_key", lambda _request: (0, 0, 0))


def newest_snapshot_sent_instead(patches):
    read = Snapshots.read

    def of_newest(self, index, offset, length):
        if self.newest is not None:
            index = self.newest.metadata.index
        return read(self, index, offset, length)

    patches.setattr(Snapshots, "read", of_newest)
