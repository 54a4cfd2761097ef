"""`QUORATE.BACKUP`, which lets a client download the cluster's state as one file.

`storage.backup` defines the file format. The client uses three subcommands:

1. `BEGIN` is a linearizable read. When it is confirmed, this node has applied every previously
   acknowledged write, so any later snapshot contains them all.
2. `PROGRESS` reports how much of the snapshot has been written and checked.
3. Each `READ` returns the next piece. The connection waits until that piece is read from disk.

A backup keeps its snapshot on disk even after newer snapshots replace it, so a node serves only one
backup at a time. The backup ends when its last piece is sent, when its connection closes, or after
`IDLE_US` without a command.
"""

from collections import deque
from dataclasses import dataclass, field
from functools import partial
from itertools import count

from quorate.kv.acl.users import User
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.errors import RefusedError
from quorate.node.backup_tasks import (
    CHECKING,
    PIECE_BYTES,
    READY,
    TAKING,
    BackupChecked,
    BackupFailed,
    BackupOpened,
    BackupRead,
    BackupResult,
    BackupTask,
    CheckBackup,
    CloseBackup,
    OpenBackup,
    ReadBackup,
)
from quorate.node.calls.requests import EMPTY_QUERY, Read
from quorate.node.calls.traits import Trait
from quorate.node.connection_table import ConnectionTable, WaitList
from quorate.node.connections.connection import Connection
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.definitions.node_command import (
    AccessRule,
    Barrier,
    CommandResult,
    NodeContext,
    NodeFamily,
)
from quorate.node.definitions.parser import Arguments, Parser
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.monitoring.log_lines import describe_client
from quorate.node.turn import NodePart, NodeParts
from quorate.protocol.replies import OK, ErrorReply, Reply

PIECES_AT_A_TIME = 16
"""The number of pieces in one disk read. Fewer than twice as many are buffered in memory."""
IDLE_US = 30_000_000
"""A backup ends when its client has sent no backup command for this long."""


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
    """The state of a backup that is being downloaded."""

    number: int
    """Identifies the backup in file operations and their results."""
    connection: Connection
    index: int
    """The lowest log index that the backup must cover; once open, the index that it covers."""
    stage: bytes = TAKING
    size: int = 0
    """The file's size in bytes; 0 until it is open."""
    done: int = 0
    """The bytes checked so far, and later the bytes sent."""
    fetched: int = 0
    """The number of bytes read from disk so far."""
    pieces: deque[bytes] = field(default_factory=deque)
    """The pieces that were read from disk but not yet sent."""
    is_fetching: bool = False
    """Whether a `ReadBackup` has no result yet."""
    is_timed: bool = False


class Backups(NodePart):
    """Serves a node's backup downloads, one at a time."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._replica = parts.replica
        self._waits = parts.get(WaitList)
        self._numbers = count(1)
        self._download: _Download | None = None
        self._failed_connection = 0  # the connection to tell that its snapshot is unreadable

    # ------------------------------------------------------------------ commands

    def begin(self, connection: Connection) -> Reply:
        """Starts a backup, after a read has confirmed that this node is up to date."""
        self.forget(connection, self.parts.turn.now)
        if self._download is not None:
            return _BUSY
        index = self._replica.state.last_applied
        self._download = _Download(next(self._numbers), connection, index)
        self.set_timer(0)  # the read may have taken long, so the idle time begins in the next pass
        if self._replica.raft.snapshot.index < index:
            self._replica.request_snapshot()
        return OK

    def progress(self, connection: Connection, now: int) -> Reply:
        """Returns stage, bytes done in that stage, size and index."""
        download = self._download_of(connection)
        if download is None:
            return self._no_download(connection)
        self._restart_timer(download, now)
        if download.stage == TAKING:
            taker = self._replica.taker
            if self._replica.raft.snapshot.index >= download.index:
                download.stage = CHECKING
                self._add_task(OpenBackup(download.number))
            elif taker.has_failed and taker.snapshot_under_way is None:
                self._end(download)
                return _refusal_of_state(taker.refusal) if taker.refusal else _NO_SPACE
            else:
                return [TAKING, taker.bytes_taken, 0, download.index]
        return [download.stage, download.done, download.size, download.index]

    def next_piece(self, connection: Connection, now: int) -> Reply | Wait:
        """Returns the next piece, or a `Wait` if the piece is still being read from disk."""
        download = self._download_of(connection)
        if download is None:
            return self._no_download(connection)
        self._restart_timer(download, now)
        if download.is_fetching and not download.pieces:
            return Wait(WaitReason.BACKUP_PIECE, self.timer_at)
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

    def _download_of(self, connection: Connection) -> _Download | None:
        download = self._download
        return download if download is not None and download.connection is connection else None

    # ------------------------------------------------------------------ the disk

    def _add_task(self, task: BackupTask) -> None:
        ready = self.parts.turn.ready
        ready.backup_tasks = (*ready.backup_tasks, task)

    def take_result(self, result: BackupResult) -> None:
        """Handles the result of a file operation."""
        download = self._download
        if download is None or download.number != result.number:
            return
        match result:
            case BackupOpened(index=index, size=size):
                download.index, download.size = index, size
                client = describe_client(download.connection)
                self.parts.turn.ready.log(f"{client} is downloading a backup up to index {index}")
                self._add_task(CheckBackup(download.number))
            case BackupChecked(size=0):
                download.stage, download.done = READY, 0
                self._fetch_more(download)
            case BackupChecked(size=size):
                download.done += size
                self._add_task(CheckBackup(download.number))
            case BackupRead(data=data):
                download.is_fetching = False
                download.fetched += len(data)
                starts = range(0, len(data), PIECE_BYTES)
                download.pieces.extend(data[start : start + PIECE_BYTES] for start in starts)
                self._waits.end_soon(download.connection, WaitReason.BACKUP_PIECE)
            case BackupFailed():
                self._failed_connection = download.connection.id
                self._end(download)

    def _fetch_more(self, download: _Download) -> None:
        has_room = not download.is_fetching and len(download.pieces) < PIECES_AT_A_TIME
        if has_room and download.fetched < download.size:
            download.is_fetching = True
            length = PIECES_AT_A_TIME * PIECE_BYTES
            self._add_task(ReadBackup(download.number, download.fetched, length))

    # ------------------------------------------------------------------ the end

    def forget(self, connection: Connection, _now: int) -> None:
        """Ends the backup of a connection, if it has one."""
        if connection.id == self._failed_connection:
            self._failed_connection = 0
        download = self._download_of(connection)
        if download is not None:
            self._end(download)

    def withhold_data(self, _now: int) -> None:
        if self._download is not None:
            self.parts.get(ConnectionTable).killed.append(self._download.connection.id)

    def on_timer(self, _number: int, now: int) -> None:
        """Ends the backup if its client has stalled."""
        download = self._download
        assert download is not None
        if not download.is_timed:
            self._restart_timer(download, now)
            return
        self.parts.turn.ready.log(
            f"the backup for {describe_client(download.connection)} was dropped: it made no "
            f"progress for {IDLE_US // 1_000_000} s"
        )
        self._end(download)

    def _restart_timer(self, download: _Download, now: int) -> None:
        download.is_timed = True
        self.set_timer(now + IDLE_US)

    def _end(self, download: _Download) -> None:
        self._download = None
        self.set_timer(None)
        self._add_task(CloseBackup(download.number))
        self._waits.end_soon(download.connection, WaitReason.BACKUP_PIECE)


# ---------------------------------------------------------------------- the command

BACKUPS = NodeFamily("quorate", Trait.NOT_IN_TRANSACTION)
_BACKUP = Subcommands[CommandResult]("QUORATE.BACKUP", None)


def _check_backup(user: User, _: Arguments, parser: Parser) -> None:
    """Requires the right to grant any permission, since a backup contains all keys and users."""
    for needed in ([b"QUORATE.SNAPSHOT"], [b"ACL", b"SETUSER"]):
        user.check(parser.table.commands[needed[0]], needed, parser.feeds)


@BACKUPS.command(
    "QUORATE.BACKUP subcommand",
    "admin noscript @quorate",
    "Downloads a backup of the cluster.",
    Trait.ON_DATA,
    Trait.NO_RULE,
    subcommands=_BACKUP,
    access_rule=AccessRule(
        check=_check_backup,
        rule_error="A backup has no rule of its own: it needs +quorate.snapshot +acl|setuser",
    ),
)
def backup(context: NodeContext, subcommand: bytes) -> CommandResult:
    if _BACKUP.find(subcommand) is None:
        return ErrorReply("ERR", "QUORATE.BACKUP has the subcommands BEGIN, PROGRESS and READ")
    return _BACKUP.execute(context, [subcommand])


@_BACKUP.define("BEGIN", "Start a backup that contains every write acknowledged so far.")
def begin(context: NodeContext) -> Barrier:
    return Barrier(Read(EMPTY_QUERY, partial(_begin_after_read, context)))


def _begin_after_read(context: NodeContext, _result: Reply) -> Reply:
    """Checks the permission again, now that this node knows the current users."""
    connection, arguments = context.connection, context.arguments
    command = context.parser.find(arguments)
    try:
        context.part(Authorizer).check(connection, command, arguments, context.now)
    except RefusedError as error:
        return ErrorReply(error.code, error.text)
    return context.part(Backups).begin(connection)


@_BACKUP.define("PROGRESS", "Return the stage, the bytes done in it, the size and the index.")
def progress(context: NodeContext) -> Reply:
    return context.part(Backups).progress(context.connection, context.now)


@_BACKUP.define("READ", "Return the next piece of the file.")
def read(context: NodeContext) -> CommandResult:
    return context.part(Backups).next_piece(context.connection, context.now)
