"""Handles one client socket: passes input to `Clients`, writes replies and closes gracefully."""

import asyncio
import os
import ssl
from collections import deque
from collections.abc import Callable
from typing import Final, cast

from quorate.protocol.addresses import unix_address
from quorate.runtime.tls.session import TlsSession
from quorate.server.clients.clients import Clients
from quorate.server.clients.read_ahead import ReadAhead
from quorate.server.clients.spool import SpoolSpace
from quorate.server.ports.listening import shown_address
from quorate.wire.peer_link import TLS_FIRST_BYTE

LINGER_S = 1.0
"""How long a client's input is read and discarded after the last reply."""
TLS_READ_BYTES: Final = 64 * 1024
"""The most bytes decrypted at a time. These plus a partial record fit in the read buffer."""
PLAIN_TEXT_REFUSAL: Final = (
    b"-ERR this node accepts only TLS: connect with --tls, or to rediss://\r\n"
)
_TLS_REFUSAL: Final = b"-ERR this node does not expect TLS here\r\n"

PIECE_BYTES: Final = 64 * 1024
"""The maximum number of reply bytes that a transport buffers at a time."""
CUT_BYTES: Final = 4 * 1024 * 1024
"""How many of a client's reply bytes are split into pieces per event loop iteration."""


class ClientProtocol(asyncio.BufferedProtocol):
    """Passes a client's input to `Clients`, which sends the replies.

    Args:
        tls: the session of this connection, after its handshake; None for plain text.
    """

    def __init__(self, clients: Clients, space: SpoolSpace, tls: TlsSession | None = None) -> None:
        self._space = space
        self._read_ahead: ReadAhead | None = None  # set once the client leaves replies unread
        self._tls = tls
        self._clients = clients
        self._connection = 0
        self._has_sent_plain_text = False
        self._transport: asyncio.Transport
        self._replies: ReplyWriter
        self._is_closing = False
        self._has_sent_eof = False
        self._is_finished = False  # the node knows that no more input comes
        self._is_reading_paused = False
        self._linger: asyncio.TimerHandle | None = None

    # ------------------------------------------------------------------ socket events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self._replies = ReplyWriter(self._transport, self._tls)
        # Make the transport report any buffered data, which the node totals over all clients.
        self._transport.set_write_buffer_limits(high=0)
        descriptor = transport.get_extra_info("socket").fileno()
        self._connection = self._clients.connected(self, _addresses(transport), descriptor)

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Takes over from `server.ports.handshakes`, which has already read `data`."""
        self.connection_made(transport)
        if self._tls is None:
            self._has_sent_plain_text = bool(data)
            self._pass_on(data)
        else:
            self._decrypt(self._tls, data)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        buffer = self._clients.read_buffer()
        if self._read_ahead is not None:
            buffer = self._read_ahead.limit(buffer)
        return buffer if self._tls is None else buffer[:TLS_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        if self._is_closing:
            return
        if self._has_sent_plain_text:
            if self._read_ahead is None:
                self._clients.data(self._connection, nbytes)
            else:
                self._receive(self._clients.read_buffer()[:nbytes].tobytes())
        elif self._tls is not None:
            self._decrypt(self._tls, self._clients.read_buffer()[:nbytes])
        elif nbytes and self._clients.read_buffer()[0] == TLS_FIRST_BYTE[0]:
            self.send(_TLS_REFUSAL)  # the parser might wait forever for a line ending
            self.close_when_sent()
        elif nbytes:
            self._has_sent_plain_text = True
            self._clients.data(self._connection, nbytes)

    def _decrypt(self, tls: TlsSession, data: bytes | memoryview) -> None:
        if tls.has_ended and data:
            self.abort()
            return
        try:
            plain = tls.decrypt(data)
        except ssl.SSLError:
            self.abort()
            return
        self._receive(plain)
        if tls.has_ended:
            self._end_input()

    def _receive(self, data: bytes) -> None:
        if self._read_ahead is None:
            self._pass_on(data)
        else:
            self._read_ahead.receive(data)

    def _end_input(self) -> None:
        """Reports the end of the client's TCP or TLS stream, once no input is waiting."""
        if self._is_reading_paused or self._is_finished or self._is_closing:
            return
        if self._read_ahead is not None and self._read_ahead.has_input:
            return
        if self._has_sent_eof or (self._tls is not None and self._tls.has_ended):
            self._has_sent_eof = self._is_finished = True
            self._clients.finished(self._connection)

    def _pass_on(self, data: bytes) -> None:
        if data:
            # A record that started in an earlier read may not fit in the offered part of the
            # buffer.
            whole_buffer = cast(bytearray, self._clients.read_buffer().obj)
            whole_buffer[: len(data)] = data
            self._clients.data(self._connection, len(data))

    def eof_received(self) -> bool:
        """Keeps the connection open for pending replies, since the client may still read."""
        self._has_sent_eof = True
        if self._read_ahead is not None:
            self._read_ahead.end_input()
        if self._is_closing:
            self.close_when_sent()
        else:
            self._end_input()
        return True  # or the transport would close at once

    def pause_writing(self) -> None:
        """Stops writing until the transport's buffer has drained."""
        self._replies.pause()
        if self._read_ahead is None and not self._is_closing:
            self._read_ahead = ReadAhead(
                self._transport,
                self._clients,
                self._connection,
                self._space,
                is_node_ready=not self._is_reading_paused,
                pass_on=self._pass_on,
                on_drained=self._end_input,
                on_overflow=self._refuse_rest,
            )
            if self._has_sent_eof:
                self._read_ahead.end_input()
        if self._read_ahead is not None:
            self._read_ahead.replies_blocked()

    def _refuse_rest(self) -> None:
        self._clients.refuse_rest(self._connection, _addresses(self._transport)[0])

    def resume_writing(self) -> None:
        if self._read_ahead is not None:
            self._read_ahead.replies_moved()
        self._replies.resume()
        self._clients.unsent(self._connection, self._replies.held_bytes)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._begin_closing()
        if self._linger is not None:
            self._linger.cancel()
        self._replies.drop()
        self._clients.lost(self._connection)

    # ------------------------------------------------------------------ as `ClientConnection`

    def send(self, data: bytes) -> None:
        self._replies.write(data)
        held = self._replies.held_bytes
        if held:
            self._clients.unsent(self._connection, held)

    @property
    def unsent_bytes(self) -> int:
        """How much memory the unsent replies take."""
        return self._replies.held_bytes

    def close_when_sent(self) -> None:
        self._begin_closing()
        self._transport.pause_reading()
        self._replies.end_with(self._transport.close)

    def finish_when_sent(self) -> None:
        """Half-closes the connection after the last reply, and waits for the client to close it.

        Closing a socket with unread input resets the connection. The client might then miss its
        last replies, such as the error that explains the disconnect. So input is read and discarded
        for `LINGER_S` before this side closes.
        """
        if self._has_sent_eof:
            self.close_when_sent()
            return
        if self._is_closing:
            return
        self._begin_closing()
        self._replies.end_with(self._transport.write_eof)
        self._transport.resume_reading()
        loop = asyncio.get_running_loop()
        self._linger = loop.call_later(LINGER_S, self.close_when_sent)

    def abort(self) -> None:
        self._begin_closing()
        self._replies.drop()
        self._transport.abort()

    def _begin_closing(self) -> None:
        self._is_closing = True
        if self._read_ahead is not None:
            self._read_ahead.close()
            self._read_ahead = None

    def pause_reading(self) -> None:
        self._is_reading_paused = True
        if self._read_ahead is not None:
            self._read_ahead.pause()
        elif not self._is_closing:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._is_reading_paused = False
        if self._tls is not None and self._tls.has_ended:
            asyncio.get_running_loop().call_soon(self._end_input)
        if self._read_ahead is not None:
            self._read_ahead.resume()
        elif not self._is_closing:
            self._transport.resume_reading()


def _addresses(transport: asyncio.BaseTransport) -> tuple[str, str]:
    """Returns the client's address and the local one."""
    own = transport.get_extra_info("sockname")
    if isinstance(own, str):  # a Unix socket, whose clients have no address of their own
        return unix_address(own), unix_address(own)
    return shown_address(transport.get_extra_info("peername")), shown_address(own)


class ReplyWriter:
    """Writes replies to a transport, and frees their memory as the socket accepts them.

    A transport keeps a whole reply in memory until the socket accepts the last byte. If many
    clients stop reading, that would use far more memory than the node accounts for. So a long reply
    is first written directly to the socket, which accepts all of it if the client is reading. Any
    remainder is split into pieces, which go to the transport one at a time.

    Args:
        transport: must have a high-water mark of 0, and report when it is full and when empty.
        tls: encrypts each piece as it goes to the transport. With TLS there are no direct writes.
    """

    def __init__(self, transport: asyncio.Transport, tls: TlsSession | None = None) -> None:
        self._tls = tls
        self._transport = transport
        self._descriptor: int | None = (
            transport.get_extra_info("socket").fileno() if tls is None else None
        )
        self._given = 0
        self._pieces: deque[bytes] = deque()
        # Sent after `_pieces`. This is a list, because an empty deque takes 700 bytes.
        self._uncut: list[memoryview] = []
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
