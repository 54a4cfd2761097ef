"""One client's socket: passes its input to `Clients`, and closes the connection gracefully."""

import asyncio
import ssl
from typing import Any, Final, cast

from quorate.protocol.addresses import unix_address
from quorate.runtime.tls.session import TlsSession
from quorate.server.ports.clients import Clients
from quorate.server.ports.read_ahead import ReadAhead
from quorate.server.ports.reply_writer import ReplyWriter
from quorate.server.ports.spool import SpoolSpace
from quorate.wire.peer_link import TLS_FIRST_BYTE

LINGER_S = 1.0
"""For this time after the last reply, input of the client is read and dropped."""
TLS_READ_BYTES: Final = 64 * 1024
"""The most that is decrypted at a time. With the rest of a record, it fits into the read buffer."""
PLAIN_TEXT_REFUSAL: Final = (
    b"-ERR this node accepts only TLS: connect with --tls, or to rediss://\r\n"
)
_TLS_REFUSAL: Final = b"-ERR this node does not expect TLS here\r\n"


class ClientProtocol(asyncio.BufferedProtocol):
    """Passes a client's input to `Clients`, which sends the replies.

    Args:
        clients: handles the input of all clients of the node.
        space: buffers input that the node cannot take yet.
        tls: the session of this connection, after its handshake; None for plain text.
    """

    def __init__(self, clients: Clients, space: SpoolSpace, tls: TlsSession | None = None) -> None:
        self._space = space
        self._read_ahead: ReadAhead | None = None  # once the client has left replies unread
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

    # ------------------------------------------------------------------ events of the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Opens a connection of the node."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self._replies = ReplyWriter(self._transport, self._tls)
        # So that the transport reports all that it holds: the node counts it for all its clients.
        self._transport.set_write_buffer_limits(high=0)
        descriptor = transport.get_extra_info("socket").fileno()
        self._connection = self._clients.connected(self, _addresses(transport), descriptor)

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Starts with a connection from which `server.ports.handshakes` has read this data."""
        self.connection_made(transport)
        if self._tls is None:
            self._has_sent_plain_text = bool(data)
            self._pass_on(data)
        else:
            self._decrypt(self._tls, data)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        """Returns where to read to."""
        buffer = self._clients.read_buffer()
        if self._read_ahead is not None:
            buffer = self._read_ahead.limit(buffer)
        return buffer if self._tls is None else buffer[:TLS_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        """Passes on what was read."""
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
            self.send(_TLS_REFUSAL)  # the parser might wait for the end of a line for ever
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
        """Reports the end of the client's stream or of its TLS, once no input waits."""
        if self._is_reading_paused or self._is_finished or self._is_closing:
            return
        if self._read_ahead is not None and self._read_ahead.has_input:
            return
        if self._has_sent_eof or (self._tls is not None and self._tls.has_ended):
            self._has_sent_eof = self._is_finished = True
            self._clients.finished(self._connection)

    def _pass_on(self, data: bytes) -> None:
        if data:
            # A record that began in an earlier read may be longer than the part that is offered.
            whole_buffer = cast(bytearray, self._clients.read_buffer().obj)
            whole_buffer[: len(data)] = data
            self._clients.data(self._connection, len(data))

    def eof_received(self) -> bool:
        """Keeps the connection open until pending commands are answered: the client may read.

        Returns:
            True, or else the transport would close at once.
        """
        self._has_sent_eof = True
        if self._read_ahead is not None:
            self._read_ahead.end_input()
        if self._is_closing:
            self.close_when_sent()
        else:
            self._end_input()
        return True

    def pause_writing(self) -> None:
        """Stops writing until the socket has taken what the transport has."""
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
        """Resumes writing, and reports what is still unsent."""
        if self._read_ahead is not None:
            self._read_ahead.replies_moved()
        self._replies.resume()
        self._clients.unsent(self._connection, self._replies.held_bytes)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        """Drops the unsent replies and closes the connection of the node."""
        self._begin_closing()
        if self._linger is not None:
            self._linger.cancel()
        self._replies.drop()
        self._clients.lost(self._connection)

    # ------------------------------------------------------------------ actions

    def send(self, data: bytes) -> None:
        """Sends replies."""
        self._replies.write(data)
        held = self._replies.held_bytes
        if held:
            self._clients.unsent(self._connection, held)

    @property
    def unsent_bytes(self) -> int:
        """How much memory the unsent replies take."""
        return self._replies.held_bytes

    def close_when_sent(self) -> None:
        """Closes the connection after the last reply."""
        self._begin_closing()
        self._transport.pause_reading()
        self._replies.end_with(self._transport.close)

    def finish_when_sent(self) -> None:
        """Ends the stream after the last reply, and leaves it to the client to close it.

        A socket that is closed with unread input resets the connection. Then the client might never
        see its last replies, such as the error that says why. So input is read and dropped for
        `LINGER_S`, before the connection is closed from here.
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
        """Closes the connection at once."""
        self._begin_closing()
        self._replies.drop()
        self._transport.abort()

    def _begin_closing(self) -> None:
        self._is_closing = True
        if self._read_ahead is not None:
            self._read_ahead.close()
            self._read_ahead = None

    def pause_reading(self) -> None:
        """Stops reading from the client."""
        self._is_reading_paused = True
        if self._read_ahead is not None:
            self._read_ahead.pause()
        elif not self._is_closing:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Resumes reading from the client."""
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


def shown_address(address: tuple[Any, ...] | None) -> str:
    """Returns an address of a socket as `HOST:PORT`. One of IPv6 has four parts."""
    if not address:
        return ""
    host, port = address[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
