"""Decides which snapshot and which log entries a node starts with.

The snapshot and the log are made durable separately, so a crash may leave either one ahead. These
rules reconcile them (Raft §7, InstallSnapshot, steps 6 and 7):

1. The newest snapshot takes effect as soon as it has its final file name, whatever the log holds.
   If the log contains the snapshot's last entry, or starts right after it, the log is kept.
   Otherwise the snapshot has replaced the log's entries, and all of them are dropped.
2. If that snapshot is damaged but the log contains its last entry, the node uses an older snapshot
   that the log reaches back to, or no snapshot if the log was never compacted.
3. Otherwise this node has lost entries that it acknowledged. It remembers the index up to which it
   had them. It still votes, but does nothing else until a leader has sent a snapshot that covers at
   least that index.

`open_log` then appends whichever of two records the log still needs. One moves the log's start past
a snapshot that replaced its entries. The other is the entry that makes this node the only member of
a new cluster (`disaster`). Both are derived from state that is already durable, so after a crash at
this point the next start appends them.
"""

import dataclasses
from dataclasses import dataclass

import msgspec

from quorate.raft.configuration import Configuration
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import DurableState, LogWrite
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.storage.disk import Disk
from quorate.storage.errors import CorruptionError, IdentityError
from quorate.storage.identity import Foundation, Identity
from quorate.storage.recovery import LogContents, recover_log
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE
from quorate.storage.snapshots import (
    NamedSnapshot,
    StoredSnapshot,
    check_named_snapshot,
    named_snapshots,
    remove_unfinished_snapshots,
)
from quorate.storage.wal import WriteAheadLog


@dataclass(frozen=True, slots=True)
class Restart:
    """What a node starts with.

    Attributes:
        state: the state for the Raft core.
        snapshot: the snapshot that it begins with; None if there is none.
        correction: what has to be written to the log to make it agree with `state`; None if it
            does already.
        warnings: what an operator should know.
    """

    state: DurableState
    snapshot: StoredSnapshot | None
    correction: LogWrite | None
    warnings: tuple[str, ...]


def open_log(
    disk: Disk, identity: Identity, *, segment_size: int = DEFAULT_SEGMENT_SIZE
) -> tuple[WriteAheadLog, Restart]:
    """Opens the log for writing, and makes everything durable that it returns.

    Args:
        disk: the directory.
        identity: the identity of that directory.
        segment_size: the size of each new segment.

    Raises:
        CorruptionError: a file is not what was written. Nothing was changed.
        UnsupportedFormatError: another version of Quorate wrote it. Nothing was changed.
        IdentityError: the cluster was bootstrapped from a different log. Nothing was changed.
    """
    found = recover_log(disk)
    restart = _plan(disk, found.contents, Configuration(voters=identity.members))
    founding = _founding_write(disk, identity.foundation, restart.state)
    log = WriteAheadLog.open(disk, found, segment_size=segment_size)
    # Unfinished snapshots may fill the disk, and the writes below may need a new segment.
    remove_unfinished_snapshots(disk)
    for write in (restart.correction, founding):
        if write is not None:
            log.append(write)
            log.sync()
    if founding is not None:
        state = msgspec.structs.replace(
            restart.state,
            term=founding.term,
            voted_for=founding.voted_for,
            entries=restart.state.entries + founding.entries,
        )
        restart = dataclasses.replace(restart, state=state)
    return log, restart


def examine_log(disk: Disk, identity: Identity) -> Restart:
    """Returns the state that `open_log` would, without adding a `Foundation` entry. Read-only.

    Raises:
        CorruptionError: a file is damaged.
        UnsupportedFormatError: another version of Quorate wrote a file.
    """
    return _plan(disk, recover_log(disk).contents, Configuration(voters=identity.members))


def last_index(state: DurableState) -> int:
    """The index of the last entry."""
    return state.entries[-1].index if state.entries else state.snapshot.index


def _founding_write(
    disk: Disk, foundation: Foundation | None, state: DurableState
) -> LogWrite | None:
    """Returns the write that bootstraps a recovered cluster; None if not needed or already done.

    This node is the only member until it has committed the entry, so no other log can be without
    the entry.
    """
    if foundation is None or last_index(state) >= foundation.index:
        return None
    if last_index(state) != foundation.index - 1 or state.term >= foundation.term:
        raise IdentityError(
            f"the log in {disk.location('')} ends with entry {last_index(state)}, but the cluster "
            f"was made from one that ended with entry {foundation.index - 1}: put that log back"
        )
    last = state.entries[-1] if state.entries else state.snapshot
    entry = Entry(
        index=foundation.index,
        term=foundation.term,
        time_ms=last.time_ms,
        kind=EntryKind.CONFIGURATION,
        data=foundation.data,
        configuration=foundation.configuration,
    )
    return LogWrite(0, foundation.term, None, (entry,))


# ---------------------------------------------------------------------- snapshot and log


def _plan(disk: Disk, log: LogContents, members: Configuration) -> Restart:
    """Applies the rules above. `members` is the configuration that the cluster was started with."""
    files = named_snapshots(disk)
    beginning = SnapshotMetadata(index=0, term=0, time_ms=0, configuration=members)
    if not files or files[0].end.index < log.start.index:
        if log.start.index == 0:
            return _start_with(log, beginning, None, ())
        return _start_without_snapshot(
            log, log.start, members, "there is no snapshot of what is before it"
        )
    newest = files[0]
    snapshot, damage = _check(disk, newest)
    if snapshot is not None:
        if newest.end.index == log.start.index and newest.end != log.start:
            raise CorruptionError(
                disk.location(newest.name),
                0,
                f"it ends with an entry of term {newest.end.term}, but the log begins after that "
                f"entry with term {log.start.term}",
            )
        return _start_with(log, snapshot.metadata, snapshot, ())
    if newest.end.index == log.start.index:
        return _start_without_snapshot(log, log.start, members, damage)
    if not log.holds(newest.end):
        return _start_without_snapshot(log, newest.end, members, damage)
    for older in files[1:]:
        if log.holds(older.end):
            snapshot, more_damage = _check(disk, older)
            if snapshot is not None:
                return _start_with(
                    log, snapshot.metadata, snapshot, (f"{damage}; {older.name} is used",)
                )
            damage = f"{damage}; {more_damage}"
    if log.start.index == 0:
        return _start_with(log, beginning, None, (f"{damage}; the log has everything",))
    return _start_without_snapshot(log, log.start, members, damage)


def _check(disk: Disk, named: NamedSnapshot) -> tuple[StoredSnapshot | None, str]:
    """Checks a snapshot file. Returns the snapshot, or None and a description of the damage."""
    try:
        return check_named_snapshot(disk, named), ""
    except CorruptionError as error:
        return None, f"{error.file} is damaged at byte {error.offset}: {error.reason}"


def _start_with(
    log: LogContents,
    metadata: SnapshotMetadata,
    snapshot: StoredSnapshot | None,
    warnings: tuple[str, ...],
) -> Restart:
    """Plans a start with this snapshot; without one, `metadata` describes the empty state."""
    end = LogStart(metadata.index, metadata.term)
    kept = log if log.holds(end) else _empty_log_after(log, end)
    state = DurableState(
        term=kept.term,
        voted_for=kept.voted_for,
        snapshot=metadata,
        entries=kept.entries,
        log_start=None if kept.start == end else kept.start,
        snapshot_size=snapshot.size if snapshot is not None else 0,
    )
    return Restart(state, snapshot, _correction(log, kept), warnings)


def _start_without_snapshot(
    log: LogContents, end: LogStart, members: Configuration, damage: str
) -> Restart:
    """Plans a start after the snapshot that ended with the entry `end` was lost."""
    kept = log if log.holds(end) else _empty_log_after(log, end)
    state = DurableState(
        term=kept.term,
        voted_for=kept.voted_for,
        snapshot=SnapshotMetadata(end.index, end.term, time_ms=0, configuration=members),
        entries=kept.entries,
        snapshot_is_lost=True,
    )
    warning = (
        f"{damage}; the log begins after entry {end.index}, so this node waits for a snapshot from "
        "the leader and does not serve before it has one"
    )
    return Restart(state, None, _correction(log, kept), (warning,))


def _empty_log_after(log: LogContents, end: LogStart) -> LogContents:
    """Returns an empty log that begins after `end`, for a log that lacks that entry."""
    if end.term > log.term:
        # The snapshot was durable before the term in which it arrived. This node has not voted in
        # that term, because a vote would be durable.
        return LogContents(end.term, None, end)
    return LogContents(log.term, log.voted_for, end)


def _correction(log: LogContents, kept: LogContents) -> LogWrite | None:
    if kept is log:
        return None
    return LogWrite(0, kept.term, kept.voted_for, start=kept.start)
