"""The replies that one client's socket has not taken yet."""

import asyncio
import os
from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.runtime.tls.session import TlsSession

PIECE_BYTES: Final = 64 * 1024
"""The most that a transport holds of a client's replies at a time."""
CUT_BYTES: Final = 4 * 1024 * 1024
"""This much of a client's replies is cut into pieces in one pass of the event loop."""


class ReplyWriter:
    """Writes replies to a transport, and frees what the socket has taken.

    A transport keeps a whole reply until the socket has taken its last byte. With many clients that
    stop reading, that would be far more memory than is counted. So the socket gets as much of a
    long reply as it takes at once, which is all if the client reads. The rest is cut into pieces,
    and the transport gets each when the one before it is gone.

    Args:
        transport: has to report when it is full, with a high-water mark of 0, and when it is empty.
        tls: encrypts each piece when the transport gets it. No write bypasses the transport then.
    """

    def __init__(self, transport: asyncio.Transport, tls: TlsSession | None = None) -> None:
        self._tls = tls
        self._transport = transport
        self._descriptor: int | None = (
            transport.get_extra_info("socket").fileno() if tls is None else None
        )
        self._given = 0
        self._pieces: deque[bytes] = deque()
        self._uncut: list[memoryview] = []  # behind the pieces; an empty deque takes 700 bytes
        self._is_cut_scheduled = False
        self._waiting_bytes = 0  # in pieces and uncut; 0 unless writing is paused
        self._is_paused = False
        self._end: Callable[[], None] | None = None

    @property
    def held_bytes(self) -> int:
        """How much memory the unsent replies take, including sent parts that are not freed yet."""
        return self._given + self._waiting_bytes if self._is_paused else 0

    def write(self, data: bytes) -> None:
        """Sends replies, now or when there is room."""
        if len(data) <= PIECE_BYTES and not self._is_paused:
            self._give(data)
            return
        rest = memoryview(data)
        if not self._is_paused:
            written = self._write_at_once(rest)
            rest = rest[written:]
        if rest:
            self._uncut.append(rest)
            self._waiting_bytes += len(rest)
            self._give_waiting()
            if not self._is_cut_scheduled:
                self._cut()

    def end_with(self, end: Callable[[], None]) -> None:
        """Calls `end` as soon as the transport has everything that was written."""
        if self._waiting_bytes:
            self._end = end
        else:
            self._finish(end)

    def pause(self) -> None:
        """Stops writing: the transport is full."""
        self._is_paused = True

    def resume(self) -> None:
        """Resumes writing: the transport is empty."""
        self._is_paused = False
        self._give_waiting()
        if self._end is not None and not self._waiting_bytes:
            end, self._end = self._end, None
            self._finish(end)

    def drop(self) -> None:
        """Drops everything that is unsent."""
        self._descriptor = None
        self._pieces.clear()
        self._uncut.clear()
        self._waiting_bytes = 0
        self._end = None

    def _give_waiting(self) -> None:
        while self._waiting_bytes and not self._is_paused:
            piece = self._pieces.popleft() if self._pieces else self._cut_piece()
            self._waiting_bytes -= len(piece)
            self._give(piece)

    def _cut(self) -> None:
        for _ in range(CUT_BYTES // PIECE_BYTES):
            if not self._uncut:
                break
            self._pieces.append(self._cut_piece())
        self._is_cut_scheduled = bool(self._uncut)
        if self._is_cut_scheduled:
            asyncio.get_running_loop().call_soon(self._cut)

    def _cut_piece(self) -> bytes:
        rest = self._uncut[0]
        if len(rest) > PIECE_BYTES:
            self._uncut[0] = rest[PIECE_BYTES:]
        else:
            del self._uncut[0]
        return bytes(rest[:PIECE_BYTES])

    def _write_at_once(self, data: memoryview) -> int:
        """Writes directly to the socket while the transport is empty; returns the bytes written."""
        if self._descriptor is None:
            return 0
        try:
            return os.write(self._descriptor, data)
        except OSError:
            return 0  # there is no room, or an error that the transport will report

    def _finish(self, end: Callable[[], None]) -> None:
        if self._tls is not None and not self._transport.is_closing():
            last_record = self._tls.finish()
            if last_record:
                self._transport.write(last_record)
        end()

    def _give(self, data: bytes) -> None:
        if self._tls is not None:
            data = self._tls.encrypt(data)
        self._given = len(data)
        self._transport.write(data)
