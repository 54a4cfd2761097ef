"""Reads a cluster's member list from a data directory, without starting the node.

Nothing is written. This is faster than starting the node, because only the snapshot header is read.
"""

from dataclasses import dataclass

from quorate.raft.configuration import Configuration
from quorate.raft.snapshot import LogStart
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity
from quorate.storage.recovery import recover_log
from quorate.storage.snapshot_file import read_metadata
from quorate.storage.snapshots import named_snapshots


@dataclass(frozen=True, slots=True)
class KnownMembers:
    """The members as of the end of one node's log.

    Attributes:
        last_term: the term of the last entry. Among a majority of nodes, the one with the greatest
            (term, index) has every committed entry (Raft §5.4.1).
        last_index: the index of that entry.
        configuration: the latest configuration in the log or the snapshot, or else the one that the
            node was started with.
    """

    last_term: int
    last_index: int
    configuration: Configuration


def known_members(disk: Disk, identity: Identity) -> KnownMembers:
    """Reads the members that the node knows.

    Raises:
        StorageError: log or snapshot cannot be read, or are damaged.
    """
    log = recover_log(disk).contents
    last, configuration = LogStart(0, 0), Configuration(voters=identity.members)
    entries = log.entries
    for snapshot in named_snapshots(disk)[:1]:
        last = snapshot.end
        file = disk.open(snapshot.name)
        try:
            configuration = read_metadata(file, disk.location(snapshot.name)).configuration
        finally:
            file.close()
        if not log.holds(last):  # the snapshot has replaced the entries; see `restart`
            entries = ()
    for entry in entries:
        last = max(last, LogStart(entry.index, entry.term), key=lambda end: end.index)
        if entry.configuration is not None:
            configuration = entry.configuration
    return KnownMembers(last.term, last.index, configuration)
