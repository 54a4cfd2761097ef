"""Writes the data directory for a new single-node cluster, in one of three ways.

**From a replayed state** of the key/value store. The new cluster starts without sessions, but it
must also avoid reusing their ids. A session's id is the index of the entry that opened it, and the
old cluster continued past the restored index. If the new cluster continued from there too, it would
give one client's old id to another client, and mistake one's writes for the other's retries. The
new log therefore starts at the Unix time in microseconds. No earlier cluster has reached that
index, because no cluster commits a million entries per second.

**From an embedded node's data**, which only its application can execute. The snapshot and the log
are copied, and the copy becomes a new cluster in the same way as a surviving node's directory
(`storage.disaster`). The old sessions remain until they expire. They belong to nodes, so no client
can mistake one for its own.

**By skipping commands that cannot be applied.** A skipped command gets an error reply, and the
state machine never sees it. The session stores that reply under the command's sequence number, so a
retry is not executed. The log need not record the skip, because the new cluster starts with a
snapshot of the result:

1. `make_new_cluster` gives the directory a new identity, and appends the bootstrap entry. After a
   crash at this point, a node fails at the same command as before, and the recovery can be retried.
2. The snapshot ends at that entry's index, but with a later term. As soon as the snapshot has its
   final name, it therefore replaces the whole log (`storage.restart`, rule 1), and no node of the
   new cluster is ever sent a skipped command.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from itertools import islice

import msgspec

from quorate.archive.contents import DamageError, reading
from quorate.codec.origin import new_origin
from quorate.kv.formats.reply_encoding import encode_reply
from quorate.protocol.predecessor import Predecessor
from quorate.protocol.replies import ErrorReply
from quorate.raft.configuration import Configuration, Member
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.records import SectionHead
from quorate.replica.replicated_state import check_level, decode_section
from quorate.replica.state_machine import Interceptor, NewHistory, Place
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.restore.replay import Replay
from quorate.storage.disaster import make_new_cluster
from quorate.storage.disk import Disk, Readable
from quorate.storage.errors import IdentityError
from quorate.storage.identity import Identity, has_identity, save_identity
from quorate.storage.segments import segment_numbers
from quorate.storage.snapshot_file import read_sections
from quorate.storage.snapshots import SnapshotPart, Snapshots, named_snapshots
from quorate.storage.users_file import save_users
from quorate.storage.wal import WriteAheadLog
from quorate.wire.announcement import LEVELS

_MIN_INDEX_JUMP = 10**9
"""The minimum index jump, in case the clock is behind or the old cluster was just restored."""
_FIRST_TERM = 1
_SECTIONS_PER_PART = 16

_COPIED_AT_A_TIME_BYTES = 4 * 1024 * 1024
_SKIPPED = encode_reply(
    ErrorReply("ERR", "not executed: this command stopped the cluster, and was skipped")
)


def check_is_unused(disk: Disk) -> None:
    """Raises `IdentityError` if a directory already contains a node's data."""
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
    # Otherwise a node would require no login until it has read the snapshot.
    if replay.machine.users.index:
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


# ---------------------------------------------------------------------- an embedded node's data


def check_sections(snapshot: Readable, location: str) -> SectionHead:
    """Verifies a whole snapshot without decoding the machine's state, and returns its header.

    Raises:
        DamageError: the snapshot is damaged.
        LaterReleaseError: this release cannot read the snapshot.
    """
    last = None
    with reading(location):
        for data in read_sections(snapshot, location):
            last = decode_section(data)
            check_level(last.head.level, last.head.draft, latest=LEVELS.highest)
    if last is None or not last.is_last:
        raise DamageError(f"{location} is damaged: the state in it ends too early")
    return last.head


def copy_into_new_cluster(
    disk: Disk,
    files: Mapping[str, Readable],
    identity: Identity,
    *,
    cluster_id: str,
    member: Member,
    history: NewHistory,
) -> None:
    """Durably writes a new cluster's directory. No node will start on an incomplete copy.

    Args:
        disk: the directory, which has passed `check_is_unused`.
        files: the snapshot and the log segments, by name.
        identity: the identity of the node that wrote the files.
    """
    for name, file in files.items():
        copy_file(file, disk, name)
    if not segment_numbers(disk):
        WriteAheadLog.create(disk)
    disk.sync_directory()
    save_identity(disk, msgspec.structs.replace(identity, node=member.id, is_outdated=True))
    make_new_cluster(disk, cluster_id=cluster_id, member=member, data=history.encode())


def copy_file(file: Readable, disk: Disk, name: str) -> None:
    """Writes and fsyncs a new file. The caller fsyncs the directory."""
    with closing(disk.create(name)) as new:
        for offset in range(0, file.size, _COPIED_AT_A_TIME_BYTES):
            new.write_at(offset, file.read_at(offset, _COPIED_AT_A_TIME_BYTES))
        new.sync()


# ---------------------------------------------------------------------- skipped commands


def skipping(places: Collection[Place]) -> Interceptor:
    """Returns an interceptor that executes all commands but these."""

    def intercept(place: Place, command: bytes, apply: Callable[[bytes], bytes]) -> bytes:
        return _SKIPPED if place in places else apply(command)

    return intercept


def is_made(data: NodeData, cluster_id: str) -> bool:
    """Whether `make_cluster_without` has made this cluster, and no node has run since."""
    foundation = data.identity.foundation
    return (
        data.cluster_id == cluster_id
        and foundation is not None
        and foundation.index == data.snapshot_index == data.last_index
    )


def make_cluster_without(
    disk: Disk, places: Collection[Place], *, cluster_id: str, member: Member, data: bytes = b""
) -> None:
    """Like `make_new_cluster`, for a log in which exactly the commands at these places fail."""
    foundation = make_new_cluster(disk, cluster_id=cluster_id, member=member, data=data).foundation
    assert foundation is not None
    replay = NodeData(disk).replay(
        PointInTime(index=foundation.index - 1), skipping(frozenset(places))
    )
    state = replay.state
    state.apply(
        Entry(
            index=foundation.index,
            term=foundation.term + 1,
            time_ms=state.time_ms,
            kind=EntryKind.CONFIGURATION,
            data=foundation.data,
            configuration=foundation.configuration,
        )
    )
    write_snapshot(disk, replay, foundation.configuration)
