"""Downloads by `QUORATE.BACKUP`. A backup is the cluster's state in one file (`storage.backup`).

1. `BEGIN` is a linearizable read. When it is confirmed, this node has applied every write that was
   acknowledged before, and any later snapshot contains them all.
2. `PROGRESS` reports how much of the snapshot has been written and checked.
3. Each `READ` returns the next piece. Until the disk has delivered it, the connection waits.

A backup keeps its snapshot on the disk even when newer ones replace it. So a node has one backup at
a time, which ends with its last piece, with its connection, or after `IDLE_US` without a command.
"""

from collections import deque
from dataclasses import dataclass, field
from itertools import count

from quorate.kv.reads import Query
from quorate.node.backup_jobs import (
    BackupChecked,
    BackupFailed,
    BackupJob,
    BackupOpened,
    BackupRead,
    BackupResult,
    CheckBackup,
    CloseBackup,
    OpenBackup,
    ReadBackup,
)
from quorate.node.connections.connection import Connection
from quorate.node.connections.wait import Wait, WaitReason
from quorate.node.connections.wait_list import WaitList
from quorate.node.monitoring.log_lines import describe_client
from quorate.node.ready import GatewayReady
from quorate.protocol.replies import OK, ErrorReply, Reply
from quorate.replica.replica import Replica

PIECE_BYTES = 64 * 1024
"""The size of each reply to `READ` except the last. It is part of the protocol."""
PIECES_AT_A_TIME = 16
"""Pieces that are read from the disk together. Fewer than twice as many wait in memory."""
IDLE_US = 30_000_000
"""A backup ends when its client has sent none of its commands for this time."""
_NOT_TIMED = 0
"""The deadline after a `BEGIN`, whose read may have taken long: the next turn starts the timer."""

TAKING, CHECKING, READY = b"taking", b"checking", b"ready"

_BUSY = ErrorReply("TRYAGAIN", "another backup is being sent: wait for its end")
_NO_SPACE = ErrorReply(
    "NOSPACE", "the node has no room on its disk for a snapshot: free some space"
)
_UNREADABLE = ErrorReply(
    "IOERR", "the snapshot cannot be read, see the node's log: try again, or use another node"
)
_NOT_BEGUN = ErrorReply(
    "ERR",
    "this connection has no backup: send QUORATE.BACKUP BEGIN. A backup ends after "
    f"{IDLE_US // 1_000_000} s without a command",
)
_NOT_READY = ErrorReply("ERR", "the backup is not ready: wait until PROGRESS says so")


def _refusal_of_state(reason: str) -> ErrorReply:
    return ErrorReply("ERR", f"no snapshot can be taken: {' '.join(reason.split())}")


@dataclass(slots=True)
class _Download:
    """One backup.

    Attributes:
        number: identifies it in jobs and their results.
        connection: the client that downloads it.
        index: the lowest index that it has to cover; once it is open, the index that it covers.
        stage: what `PROGRESS` reports.
        size: the file's size in bytes; 0 until it is open.
        done: the bytes checked so far, and later the bytes sent.
        fetched: bytes that the disk has delivered.
        pieces: fetched, but not yet sent.
        is_fetching: whether a `ReadBackup` has no result yet.
    """

    number: int
    connection: Connection
    index: int
    stage: bytes = TAKING
    size: int = 0
    done: int = 0
    fetched: int = 0
    pieces: deque[bytes] = field(default_factory=deque)
    is_fetching: bool = False


class Backups:
    """The backups of one node.

    Args:
        replica: takes snapshots.
        waits: wakes a connection that waits for the disk.

    Attributes:
        deadline: when to call `expire`; None without a backup. Read-only.
        jobs: what `hand_over` has for the driver; read-only.
    """

    def __init__(self, replica: Replica[Query, Reply], waits: WaitList) -> None:
        self.deadline: int | None = None
        self.jobs: list[BackupJob] = []
        self._replica = replica
        self._waits = waits
        self._numbers = count(1)
        self._download: _Download | None = None
        self._failed_connection = 0  # has yet to learn that its snapshot cannot be read
        self._log_lines: list[str] = []  # each comes with a job

    # ------------------------------------------------------------------ commands

    def begin(self, connection: Connection) -> Reply:
        """Begins a backup, after a read has confirmed that this node is up to date."""
        self.forget(connection)
        if self._download is not None:
            return _BUSY
        index = self._replica.state.last_applied
        self._download = _Download(next(self._numbers), connection, index)
        self.deadline = _NOT_TIMED
        if self._replica.raft.snapshot.index < index:
            self._replica.request_snapshot()
        return OK

    def progress(self, connection: Connection, now: int) -> Reply:
        """Returns stage, bytes done in that stage, size and index."""
        download = self._download_of(connection)
        if download is None:
            return self._no_download(connection)
        self.deadline = now + IDLE_US
        if download.stage == TAKING:
            taker = self._replica.taker
            if self._replica.raft.snapshot.index >= download.index:
                download.stage = CHECKING
                self.jobs.append(OpenBackup(download.number))
            elif taker.has_failed and taker.snapshot_under_way is None:
                self._end(download)
                return _refusal_of_state(taker.refusal) if taker.refusal else _NO_SPACE
            else:
                return [TAKING, taker.bytes_taken, 0, download.index]
        return [download.stage, download.done, download.size, download.index]

    def next_piece(self, connection: Connection, now: int) -> "Reply | Wait":
        """Returns the next piece, or the wait until the disk has delivered it."""
        download = self._download_of(connection)
        if download is None:
            return self._no_download(connection)
        self.deadline = now + IDLE_US
        if download.is_fetching and not download.pieces:
            return Wait(WaitReason.BACKUP_PIECE, self.deadline)
        if download.stage != READY:
            return _NOT_READY
        piece = download.pieces.popleft()
        download.done += len(piece)
        if download.done == download.size:
            self._end(download)
        else:
            self._fetch_more(download)
        return piece

    def _no_download(self, connection: Connection) -> Reply:
        return _UNREADABLE if connection.id == self._failed_connection else _NOT_BEGUN

    def is_sent_to(self, connection: Connection) -> bool:
        """Whether a connection has begun a backup."""
        return self._download_of(connection) is not None

    def _download_of(self, connection: Connection) -> _Download | None:
        download = self._download
        return download if download is not None and download.connection is connection else None

    # ------------------------------------------------------------------ the disk

    def hand_over(self, ready: GatewayReady) -> None:
        """Gives the driver the jobs, and the lines for the node's log."""
        ready.backup_jobs = (*ready.backup_jobs, *self.jobs)
        ready.audit = (*ready.audit, *self._log_lines)
        self.jobs, self._log_lines = [], []

    def take_result(self, result: BackupResult) -> None:
        """Handles the result of a job."""
        download = self._download
        if download is None or download.number != result.number:
            return
        match result:
            case BackupOpened(index=index, size=size):
                download.index, download.size = index, size
                client = describe_client(download.connection)
                self._log_lines.append(f"{client} downloads a backup up to index {index}")
                self.jobs.append(CheckBackup(download.number))
            case BackupChecked(size=0):
                download.stage, download.done = READY, 0
                self._fetch_more(download)
            case BackupChecked(size=size):
                download.done += size
                self.jobs.append(CheckBackup(download.number))
            case BackupRead(data=data):
                download.is_fetching = False
                download.fetched += len(data)
                starts = range(0, len(data), PIECE_BYTES)
                download.pieces.extend(data[start : start + PIECE_BYTES] for start in starts)
                self._waits.wake(download.connection, WaitReason.BACKUP_PIECE)
            case BackupFailed():
                self._failed_connection = download.connection.id
                self._end(download)

    def _fetch_more(self, download: _Download) -> None:
        has_room = not download.is_fetching and len(download.pieces) < PIECES_AT_A_TIME
        if has_room and download.fetched < download.size:
            download.is_fetching = True
            length = PIECES_AT_A_TIME * PIECE_BYTES
            self.jobs.append(ReadBackup(download.number, download.fetched, length))

    # ------------------------------------------------------------------ the end

    def forget(self, connection: Connection) -> None:
        """Ends the backup of a connection, if it has one."""
        if connection.id == self._failed_connection:
            self._failed_connection = 0
        download = self._download_of(connection)
        if download is not None:
            self._end(download)

    def expire(self, now: int) -> None:
        """Ends the backup if its client has stalled."""
        download = self._download
        if self.deadline == _NOT_TIMED:
            self.deadline = now + IDLE_US
        elif download is not None and self.deadline is not None and now >= self.deadline:
            self._log_lines.append(
                f"the backup for {describe_client(download.connection)} was dropped: nothing has "
                f"moved for {IDLE_US // 1_000_000} s"
            )
            self._end(download)

    def _end(self, download: _Download) -> None:
        self._download = self.deadline = None
        self.jobs.append(CloseBackup(download.number))
        self._waits.wake(download.connection, WaitReason.BACKUP_PIECE)
