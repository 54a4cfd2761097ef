"""Gives access to a node's data directory: its identity, log and snapshots.

`Store.initialize` is called once, and `Store.open` at each start. After a `StorageError` from any
method, the node must stop, so that it never acknowledges anything that is not durable.
"""

from typing import NoReturn, Self

import msgspec

from quorate.codec.errors import DecodeError
from quorate.codec.origin import Origin
from quorate.kv.acl.users import Users
from quorate.protocol.status import Quarantine
from quorate.raft.configuration import Member, NodeId
from quorate.raft.ready import DurableState, LogWrite
from quorate.storage.disk import Disk
from quorate.storage.errors import DiskFullError, IdentityError, OutdatedDataError
from quorate.storage.identity import (
    Identity,
    ReportedFailure,
    Uptime,
    has_identity,
    load_identity,
    save_identity,
)
from quorate.storage.quarantine import load_quarantine, save_quarantine
from quorate.storage.restart import Restart, open_log
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE
from quorate.storage.snapshots import Snapshots, named_snapshots
from quorate.storage.users_file import load_users, save_users
from quorate.storage.wal import WriteAheadLog


class Store:
    """An open data directory.

    Three threads may work beside the one that opened the store, each with one call at a time: one
    for `append` and `sync`, one for `prepare_next_segment` and `remove_dead_segments`, and one for
    `snapshots`. Everything else belongs to the thread that opened the store.

    Attributes:
        identity: the identity of the directory; its `boot` includes this start.
        snapshots: the snapshot files.
        warnings: what an operator should know about the state in which the data was found.
        users: the users that the node saved last, if any.
        quarantine: the mark of the directory, if it has one.
    """

    def __init__(
        self,
        disk: Disk,
        identity: Identity,
        log: WriteAheadLog,
        snapshots: Snapshots,
        restart: Restart,
        release: str,
    ) -> None:
        self.identity = identity
        self.snapshots = snapshots
        self.warnings = restart.warnings
        self._recovered: DurableState | None = restart.state
        self._disk = disk
        self._log = log
        self._release = release
        self.quarantine = load_quarantine(disk)
        self.users: Users | None = None
        try:
            self.users = load_users(disk)
        except DecodeError as error:
            self.warnings = (*self.warnings, f"{error}: the node learns the users from its log")

    @staticmethod
    def initialize(
        disk: Disk,
        *,
        cluster_id: str,
        node: NodeId,
        data_id: str,
        members: tuple[Member, ...],
        segment_size: int = DEFAULT_SEGMENT_SIZE,
    ) -> None:
        """Initialises an empty directory for a new node. A crash leaves it uninitialised.

        Args:
            disk: the directory.
            cluster_id: the cluster that the node belongs to.
            node: the node's number.
            data_id: a random id for this directory.
            members: the members that a new cluster starts with; none if the cluster exists.
            segment_size: the size of the log's first segment.

        Raises:
            IdentityError: the directory belongs to a node, or holds a log or snapshot of one.
        """
        if has_identity(disk):
            identity = load_identity(disk)
            raise IdentityError(
                f"{disk.location('')} is already the data directory of node {identity.node} of "
                f"cluster {identity.cluster_id}: start it without `--initialize`"
            )
        if named_snapshots(disk):
            raise IdentityError(
                f"{disk.location('')} holds the snapshot of a node: the new node would mistake it "
                "for its own. Give the new node an empty directory"
            )
        identity = Identity(cluster_id=cluster_id, node=node, data_id=data_id, members=members)
        WriteAheadLog.create(disk, segment_size=segment_size)
        save_identity(disk, identity)

    @classmethod
    def open(
        cls, disk: Disk, *, segment_size: int = DEFAULT_SEGMENT_SIZE, release: str = ""
    ) -> Self:
        """Reads everything and counts the start. Does not change damaged data.

        Args:
            disk: the directory.
            segment_size: the size of each new segment of the log.
            release: the release that starts. Another one than last time resets `uptime_ms`.

        Raises:
            NoDataError: the directory is not initialised.
            CorruptionError: a file is not what was written. It is not raised if only a snapshot
                is damaged: see `warnings` and `DurableState.snapshot_is_lost`.
            OutdatedDataError: the directory is a backup, or was marked by `mark_outdated`.
            UnsupportedFormatError: another version of Quorate wrote it.
        """
        identity = load_identity(disk)
        if identity.is_outdated:
            raise OutdatedDataError(disk.location(""), identity.node)
        log, restart = open_log(disk, identity, segment_size=segment_size)
        if log.has_dead_segments:
            log.remove_dead_segments()
        snapshots = Snapshots(disk, restart.snapshot)
        identity = identity.with_next_boot(release)
        save_identity(disk, identity)
        return cls(disk, identity, log, snapshots, restart, release)

    @property
    def disk(self) -> Disk:
        """The directory, for files that other parts keep there."""
        return self._disk

    @property
    def live_segments(self) -> range:
        """The numbers of the segments that a start would need. Can be read from any thread."""
        return self._log.live_segments

    def take_durable_state(self) -> DurableState:
        """Returns the state read at `open`, for the Raft core. May be called only once.

        The store keeps no reference, so entries are freed as soon as the core drops them.
        """
        state, self._recovered = self._recovered, None
        assert state is not None, "it was taken already"
        return state

    @property
    def raft_state_bytes(self) -> int:
        """Bytes of the newest term and vote and of all live entries; see `live_log`."""
        return self._log.raft_state_bytes

    def append(self, write: LogWrite) -> None:
        """Writes to the log. `sync` makes it durable, and has to come before the next `append`."""
        if write.start is not None:
            newest = self.snapshots.newest
            assert newest is not None, "the log begins later only after a durable snapshot"
            assert write.start.index <= newest.metadata.index, "other entries stay in the log"
        self._log.append(write)

    def sync(self) -> None:
        """Makes the appended write durable."""
        self._log.sync()

    @property
    def needs_next_segment(self) -> bool:
        """Whether it is time for `prepare_next_segment`."""
        return self._log.needs_next_segment

    def prepare_next_segment(self) -> DiskFullError | None:
        """Preallocates a segment; see `WriteAheadLog.prepare_next_segment`."""
        return self._log.prepare_next_segment()

    @property
    def has_dead_segments(self) -> bool:
        """Whether it is time for `remove_dead_segments`. Changes with a `sync`."""
        return self._log.has_dead_segments

    def remove_dead_segments(self) -> None:
        """Removes the segments without a live entry; see `WriteAheadLog.remove_dead_segments`."""
        self._log.remove_dead_segments()

    def remember_peer(self, node: NodeId, data_id: str) -> None:
        """Stores a peer's `data_id` durably. Writes nothing if it is known already."""
        identity = self.identity.with_peer(node, data_id)
        if identity is not self.identity:
            self._set_identity(identity)

    def remember_origin(self, origin: Origin) -> None:
        """Stores the origin of the cluster durably."""
        self._set_identity(msgspec.structs.replace(self.identity, origin=origin))

    def remember_failure(self, failure: ReportedFailure) -> None:
        """Stores a failure durably, before the node reports it."""
        self._set_identity(msgspec.structs.replace(self.identity, failure=failure))

    @property
    def uptime_ms(self) -> int:
        """How long the node has run this release, as last saved."""
        uptime = self.identity.uptime
        return uptime.duration_ms if uptime else 0

    def remember_uptime(self, duration_ms: int) -> None:
        """Stores how long the node has run this release. The node may go on if the disk is full."""
        if has_identity(self._disk):  # a directory that was emptied has to stay empty
            uptime = Uptime(self._release, duration_ms)
            self._set_identity(msgspec.structs.replace(self.identity, uptime=uptime))

    def _set_identity(self, identity: Identity) -> None:
        save_identity(self._disk, identity)
        self.identity = identity

    def remember_users(self, users: Users) -> None:
        """Stores the users for the next start."""
        save_users(self._disk, users)
        self.users = users

    def mark_quarantined(self, quarantine: Quarantine) -> None:
        """Marks the directory, so that a node which starts on it does not serve its data."""
        save_quarantine(self._disk, quarantine)
        self.quarantine = quarantine

    def mark_outdated(self) -> NoReturn:
        """Marks the directory as outdated, so that no node starts on it again.

        The mark is needed because each start is counted: the next start could reach the same count
        as the latest directory, and peers would then mistake this directory for that one.

        Raises:
            OutdatedDataError: always.
        """
        save_identity(self._disk, msgspec.structs.replace(self.identity, is_outdated=True))
        raise OutdatedDataError(self._disk.location(""), self.identity.node)

    def close(self) -> None:
        """Closes the files without an fsync. Does not close the disk."""
        self._log.close()
        self.snapshots.close()
