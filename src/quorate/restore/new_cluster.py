"""Writes a replayed state as the data directory of a new cluster with one node.

The new cluster has no sessions. That is not enough: a session's id is the index of the entry that
opened it, and the old cluster continued past the restored index. If the new one continued from
there too, it would give a client's old id to another client, and mistake the writes of one for
retries of the other's. So its log begins at an index that no earlier cluster has reached: the Unix
time in microseconds. No cluster commits a million entries a second.
"""

from itertools import islice

from quorate.codec.origin import new_origin
from quorate.protocol.predecessor import Predecessor
from quorate.raft.configuration import Configuration, Member
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.machines.new_history import NewHistory
from quorate.restore.replay import Replay
from quorate.storage.disk import Disk
from quorate.storage.errors import IdentityError
from quorate.storage.identity import Identity, has_identity, save_identity
from quorate.storage.segments import segment_numbers
from quorate.storage.snapshots import SnapshotPart, Snapshots, named_snapshots
from quorate.storage.users_file import save_users
from quorate.storage.wal import WriteAheadLog

_MIN_INDEX_JUMP = 10**9
"""Covers a clock that is behind, and a cluster that was itself restored very recently."""
_FIRST_TERM = 1
_SECTIONS_PER_PART = 16


def check_is_unused(disk: Disk) -> None:
    """Raises `IdentityError` if a directory holds data of a node."""
    if has_identity(disk) or named_snapshots(disk) or segment_numbers(disk):
        raise IdentityError(
            f"{disk.location('')} holds data of a node: give an empty directory, or move this one "
            "away"
        )


def write_new_cluster(
    disk: Disk,
    replay: Replay,
    *,
    cluster_id: str,
    member: Member,
    history: NewHistory,
    predecessors: tuple[Predecessor, ...] = (),
) -> int:
    """Writes the directory, durably. If a crash interrupts this, no node will start on it.

    Args:
        disk: the directory; it has passed `check_is_unused`.
        replay: the state of the new cluster.
        cluster_id: the new cluster's id.
        member: its only node.
        history: has this machine's wall clock.
        predecessors: the clusters that the data comes from; their clients will follow.

    Returns:
        The index after which the new cluster's log begins.

    Raises:
        StorageError: the directory cannot be written.
    """
    state = replay.state
    date_us = history.date_ms // 1000 * 1_000_000
    index = date_us
    if index < replay.index + _MIN_INDEX_JUMP:  # the time still keeps two such restores apart
        index = replay.index + _MIN_INDEX_JUMP + date_us % _MIN_INDEX_JUMP
    state.begin_new_history(history, index=index, term=_FIRST_TERM)
    replay.machine.drop_subscribers()
    write_snapshot(disk, replay, Configuration(voters=(member,)))
    if replay.machine.users.index:  # else a node would need no login until it has read the snapshot
        save_users(disk, replay.machine.users)
    WriteAheadLog.create(disk)
    save_identity(
        disk,
        Identity(
            cluster_id=cluster_id,
            node=member.id,
            data_id=member.data_id,
            members=(member,),
            origin=new_origin({member.id: member.data_id}, predecessors),
        ),
    )
    return index


def write_snapshot(disk: Disk, replay: Replay, configuration: Configuration) -> None:
    """Writes a state as the newest snapshot of a directory, durably, and checks it."""
    state, index = replay.state, replay.index
    metadata = SnapshotMetadata(index, state.last_applied_term, state.time_ms, configuration)
    snapshots = Snapshots(disk, None)
    try:
        sections, is_first, is_last = filter(None, state.snapshot()), True, False
        while not is_last:
            some = tuple(islice(sections, _SECTIONS_PER_PART))
            is_last = len(some) < _SECTIONS_PER_PART
            snapshots.write(SnapshotPart(metadata, some, is_first=is_first, is_last=is_last))
            is_first = False
        snapshots.check(index)
    finally:
        snapshots.close()
