"""The asyncio protocol that connects one client's socket to the proxy core."""

import asyncio
import os
import socket
from collections import deque
from collections.abc import Callable
from typing import Final, cast

from quorate.protocol.addresses import unix_address
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.succession import ADDRESSES_RELEASED, SUCCESSOR_REQUEST
from quorate.server.clients.connection import LINGER_S
from quorate.server.ports.listening import shown_address

# Larger than the transport's 64 KiB high-water mark, so that `resume_writing` is called later.
_PIECE_BYTES: Final = 128 * 1024


class ProxySocket(asyncio.Protocol):
    """The `ClientSocket` of one client.

    A transport keeps a whole write in memory until its last byte is sent, so large writes are split
    into pieces.

    Args:
        release_addresses: called when a new proxy asks for this proxy's listen addresses. Returns
            whether they were released.
    """

    def __init__(self, proxy: RedisProxy, release_addresses: Callable[[], bool]) -> None:
        self._proxy = proxy
        self._release_addresses = release_addresses
        self._has_input_ended = False
        self._is_finished = False
        self._has_closed = False
        self._pieces: deque[bytes] = deque()
        self._pieces_bytes = 0
        self._unsent_bytes = 0  # as last counted, plus what was to be sent since

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
        if isinstance(own, str):
            addresses = unix_address(own), unix_address(own)
        else:
            addresses = shown_address(peer), shown_address(own)
        self._descriptor: int = transport.get_extra_info("socket").fileno()
        self._client = self._proxy.accept(self, addresses)

    def data_received(self, data: bytes) -> None:
        if data == SUCCESSOR_REQUEST and self._release_addresses():
            self._write(ADDRESSES_RELEASED)
        else:
            self._client.receive(data)

    def eof_received(self) -> bool:
        self._has_input_ended = True
        own = self._transport.get_extra_info("socket")
        if own.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):  # a reply has met a closed socket
            self._client.disconnected()
            self.abort()
        else:
            self._client.input_ended()
        if self._is_finished:
            self._close()
        return True

    def resume_writing(self) -> None:
        asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        self._write_pieces()
        self._client.advance()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._pieces.clear()
        self._pieces_bytes = 0
        self._client.disconnected()

    def send(self, data: bytes) -> None:
        self._unsent_bytes += len(data)
        if self._pieces or len(data) > _PIECE_BYTES:
            begins = range(0, len(data), _PIECE_BYTES)
            self._pieces += [data[begin : begin + _PIECE_BYTES] for begin in begins]
            self._pieces_bytes += len(data)
            self._write_pieces()
        else:
            self._write(data)

    def send_now(self, data: bytes) -> None:
        """Bypasses the transport, since uvloop would write only after all other callbacks."""
        if not (self._transport.is_closing() or self.unsent_bytes()):
            try:
                written = os.write(self._descriptor, data)
                data = data[written:]
            except OSError:  # the transport waits for room, or reports the error
                pass
        if data:
            if not self._transport.is_closing():
                self._transport.set_write_buffer_limits(0)  # to learn when the last byte has left
            self.send(data)

    def _write_pieces(self) -> None:
        while self._pieces and (
            self._is_finished or self._transport.get_write_buffer_size() < _PIECE_BYTES
        ):
            self._pieces_bytes -= len(self._pieces[0])
            self._write(self._pieces.popleft())

    def _write(self, data: bytes) -> None:
        if not self._transport.is_closing():  # uvloop would raise a RuntimeError
            self._transport.write(data)

    def unsent_bytes(self) -> int:
        """What a broken connection has dropped stays unsent, so that its job is put back."""
        if self._has_closed or not self._transport.is_closing():
            self._unsent_bytes = self._pieces_bytes + self._transport.get_write_buffer_size()
        return self._unsent_bytes

    def set_reading(self, *, reads: bool) -> None:
        if not self._transport.is_closing():
            (self._transport.resume_reading if reads else self._transport.pause_reading)()

    def finish(self) -> None:
        """Closes gracefully, discarding input for a while first.

        Closing with unread input would cause a TCP reset, which drops replies.
        """
        self._is_finished = True
        self._write_pieces()
        if self._transport.is_closing():
            return
        if self._has_input_ended:
            self._close()
        else:
            self._transport.write_eof()
            self._linger()

    def _linger(self) -> None:
        if not self._transport.is_closing():
            then = self._linger if self.unsent_bytes() else self._close
            asyncio.get_running_loop().call_later(LINGER_S, then)

    def _close(self) -> None:
        self._has_closed |= not self._transport.is_closing()
        self._transport.close()

    def abort(self) -> None:
        self._transport.abort()
