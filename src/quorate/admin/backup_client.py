"""The client's side of `QUORATE.BACKUP`, for `quorate backup` and for the web console."""

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple, Protocol

import msgspec

from quorate.node.backup_tasks import PIECE_BYTES, READY
from quorate.protocol.replies import ErrorReply
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import ReceivedReply

_COMMAND = b"QUORATE.BACKUP"
_FIRST_POLL_S = 0.005
_LONGEST_POLL_S = 0.2


class CommandChannel(Protocol):
    """A connection to a node. The functions in this module do not catch its errors."""

    def submit(self, *arguments: bytes) -> None:
        """Sends a command."""

    async def next_reply(self) -> ReceivedReply:
        """Waits for the reply to the oldest unanswered command."""


class BackupProgress(NamedTuple):
    """A reply to `QUORATE.BACKUP PROGRESS`."""

    stage: bytes
    """`taking`, `checking` or `ready`."""
    done: int
    """How many bytes this stage has processed."""
    size: int
    """The size in bytes, or 0 if it is not known yet."""
    last_index: int


class BackupRefusedError(Exception):
    """The node has answered with an error, which is `reply`."""

    def __init__(self, reply: ErrorReply) -> None:
        super().__init__(reply.text)
        self.reply = reply


class BackupStalledError(Exception):
    """The node answers, but its snapshot does not advance."""


async def prepare_backup(
    channel: CommandChannel,
    *,
    timeout_s: float,
    on_progress: Callable[[BackupProgress], None] | None = None,
) -> BackupProgress:
    """Requests a backup with every write acknowledged so far; returns when it is ready.

    Args:
        channel: the backup belongs to this connection.
        timeout_s: how long the node may make no progress.
        on_progress: called with each step before the last.

    Raises:
        BackupRefusedError: the node has answered with an error.
        BackupStalledError: its snapshot does not advance.
        ProtocolError: the replies are not those of a node.
    """
    now = asyncio.get_running_loop().time
    channel.submit(_COMMAND, b"BEGIN")
    await _next_reply(channel)
    before, moved_at, pause_s = None, now(), _FIRST_POLL_S
    while (progress := await _ask_progress(channel)).stage != READY:
        if progress != before:
            before, moved_at = progress, now()
            if on_progress is not None:
                on_progress(progress)
        elif now() >= moved_at + timeout_s:
            raise BackupStalledError(f"its snapshot has made no progress for {timeout_s:g} s")
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, _LONGEST_POLL_S)
    return progress


async def backup_pieces(channel: CommandChannel, size: int, *, window: int) -> AsyncIterator[bytes]:
    """Yields the bytes of a prepared backup, keeping up to `window` requests in flight.

    Raises:
        BackupRefusedError: the node replied with an error.
        ProtocolError: the replies do not come from a Quorate node.
    """
    count, requested = math.ceil(size / PIECE_BYTES), 0
    for number in range(count):
        while requested < min(count, number + window):
            channel.submit(_COMMAND, b"READ")
            requested += 1
        piece = await _next_reply(channel)
        expected = min(PIECE_BYTES, size - number * PIECE_BYTES)
        if not isinstance(piece, bytes) or len(piece) != expected:
            raise ProtocolError("the reply is not a piece of a backup")
        yield piece


async def _ask_progress(channel: CommandChannel) -> BackupProgress:
    channel.submit(_COMMAND, b"PROGRESS")
    reply = await _next_reply(channel)
    try:
        return msgspec.convert(reply, BackupProgress)
    except msgspec.ValidationError as error:
        raise ProtocolError("the reply is not a backup progress report") from error


async def _next_reply(channel: CommandChannel) -> ReceivedReply:
    reply = await channel.next_reply()
    if isinstance(reply, ErrorReply):
        raise BackupRefusedError(reply)
    return reply
