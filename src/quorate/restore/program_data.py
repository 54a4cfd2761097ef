"""Checks and copies the data of a program's state machine, which only that program can execute.

The key/value table is restored by a replay. Here the snapshot and the log are copied as they are,
and the copy becomes a new cluster as a survivor's directory does (`storage.disaster`). The old
sessions stay until they expire. They belong to nodes, so no client can mistake one for its own.
"""

from collections.abc import Mapping
from contextlib import closing

import msgspec

from quorate.archive.errors import DamageError, reading
from quorate.raft.configuration import Member
from quorate.replica.machines.new_history import NewHistory
from quorate.replica.records import SectionHead
from quorate.replica.replicated_state import check_level, decode_section
from quorate.storage.disaster import make_new_cluster
from quorate.storage.disk import Disk, Readable
from quorate.storage.identity import Identity, save_identity
from quorate.storage.segments import segment_numbers
from quorate.storage.snapshot_file import read_sections
from quorate.storage.wal import WriteAheadLog
from quorate.wire.announcement import LEVELS

_COPIED_AT_A_TIME_BYTES = 4 * 1024 * 1024


def check_sections(snapshot: Readable, location: str) -> SectionHead:
    """Reads a whole snapshot without decoding the machine's part; returns its head.

    Raises:
        DamageError: it is not what was written.
        LaterReleaseError: this release cannot read it.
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
    """Writes the directory of a new cluster, durably. After a crash, no node starts on a part.

    Args:
        disk: the directory; it has passed `check_is_unused`.
        files: the snapshot and the segments of the log, by name.
        identity: the identity of the node that wrote them.
        cluster_id: the new cluster's id.
        member: its only node.
        history: has this machine's wall clock.
    """
    for name, file in files.items():
        copy_file(file, disk, name)
    if not segment_numbers(disk):
        WriteAheadLog.create(disk)
    disk.sync_directory()
    save_identity(disk, msgspec.structs.replace(identity, node=member.id, is_outdated=True))
    make_new_cluster(disk, cluster_id=cluster_id, member=member, data=history.encode())


def copy_file(file: Readable, disk: Disk, name: str) -> None:
    """Writes and syncs a new file. The caller syncs the directory."""
    with closing(disk.create(name)) as new:
        for offset in range(0, file.size, _COPIED_AT_A_TIME_BYTES):
            new.write_at(offset, file.read_at(offset, _COPIED_AT_A_TIME_BYTES))
        new.sync()
