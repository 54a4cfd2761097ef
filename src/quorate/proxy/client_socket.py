"""The asyncio protocol that connects one client's socket to the proxy core."""

import asyncio
import os
import socket
from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import Any, Final, cast

from quorate.protocol.addresses import unix_address
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.succession import ADDRESSES_RELEASED, SUCCESSOR_REQUEST
from quorate.server.clients.connection import LINGER_S
from quorate.server.ports.listening import shown_address

_PIECE_BYTES: Final = 128 * 1024
"""A piece stays in memory until its last byte is sent, so large output is split."""
_MAX_PIECES_PER_WRITE: Final = 512


class ProxySocket(asyncio.Protocol):
    """The `ClientSocket` of one client.

    A transport reports when its buffer is empty, but not how much it had sent before a reset. The
    core has to know that, to tell a delivered job from an undelivered one. So the socket writes
    queued output itself. If the kernel is full, it gives the transport a single byte, only to learn
    when there is room again.

    Args:
        release_addresses: called when a new proxy asks for this proxy's listen addresses. Returns
            whether they were released.
    """

    def __init__(self, proxy: RedisProxy, release_addresses: Callable[[], bool]) -> None:
        self._proxy = proxy
        self._release_addresses = release_addresses
        self._has_input_ended = False
        self._is_finished = False
        self._is_stalled = False  # whether all output is queued until `resume_writing`
        self._pieces: deque[bytes | memoryview] = deque()
        self._pieces_bytes = 0
        self._transport_bytes = 0  # as last counted, plus what was written since

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
        if isinstance(own, str):
            addresses = unix_address(own), unix_address(own)
        else:
            addresses = shown_address(peer), shown_address(own)
        self._descriptor: int = transport.get_extra_info("socket").fileno()
        self._client = self._proxy.accept(self, addresses)

    def data_received(self, data: bytes, waited_us: int = 0) -> None:
        if data == SUCCESSOR_REQUEST and self._release_addresses():
            self._write(ADDRESSES_RELEASED)
        else:
            self._client.receive(data, waited_us)

    def eof_received(self) -> bool:
        self._has_input_ended = True
        own = self._transport.get_extra_info("socket")
        if own.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):  # a reply has met a closed socket
            self._client.disconnected()
            self.abort()
        else:
            self._client.input_ended()
        if self._is_finished and not self._is_stalled:
            self._transport.close()
        return True

    def resume_writing(self) -> None:
        self.unsent_bytes()  # before a reset can empty the transport
        asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        self._write_pieces()
        self._client.advance()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._pieces.clear()
        self._client.disconnected()

    def send(self, data: bytes) -> None:
        if self._is_stalled or len(data) > _PIECE_BYTES:
            begins = range(0, len(data), _PIECE_BYTES)
            self.send_now([data[begin : begin + _PIECE_BYTES] for begin in begins])
        else:
            self._write(data)

    def send_now(self, parts: list[bytes]) -> bool:
        size = 0
        for part in parts:
            size += len(part)
        written = 0 if self._is_stalled else self._write_directly(parts)
        if written < size:
            self._pieces += parts
            self._pieces_bytes += size
            self._remove(written)
            if not self._is_stalled:
                self._write_pieces()
        return not (self._is_stalled or self._pieces_bytes or self._transport_bytes)

    def _write_directly(self, pieces: list[Any]) -> int:
        """Returns how many bytes the kernel has accepted. None may overtake the transport's."""
        if self._transport.is_closing() or self._transport.get_write_buffer_size():
            return 0
        self._transport_bytes = 0
        try:
            return os.writev(self._descriptor, pieces[:_MAX_PIECES_PER_WRITE])
        except OSError:  # the transport waits for room, or reports the error
            return 0

    def _write_pieces(self) -> None:
        transport = self._transport
        while self.unsent_bytes() and not (self._transport_bytes or transport.is_closing()):
            pieces = list(islice(self._pieces, _MAX_PIECES_PER_WRITE))
            self._remove(written := self._write_directly(pieces))
            if written < sum(map(len, pieces)):
                self._write(bytes(self._pieces[0][:1]))
                self._remove(1)
        self._is_stalled = self.unsent_bytes() > 0
        if self._is_stalled and not transport.is_closing():
            transport.set_write_buffer_limits(0)
        elif self._is_finished:
            self._close_gracefully()

    def _remove(self, size: int) -> None:
        self._pieces_bytes -= size
        while size:
            piece = self._pieces.popleft()
            if size < len(piece):
                self._pieces.appendleft(memoryview(piece)[size:])
                return
            size -= len(piece)

    def _write(self, data: bytes) -> None:
        self._transport_bytes += len(data)
        if not self._transport.is_closing():  # uvloop would raise a RuntimeError
            self._transport.write(data)

    def unsent_bytes(self) -> int:
        if not self._transport.is_closing():
            self._transport_bytes = self._transport.get_write_buffer_size()
        return self._pieces_bytes + self._transport_bytes

    def set_reading(self, *, reads: bool) -> None:
        if not self._transport.is_closing():
            (self._transport.resume_reading if reads else self._transport.pause_reading)()

    def finish(self) -> None:
        self._is_finished = True
        if not self._is_stalled:
            self._write_pieces()

    def _close_gracefully(self) -> None:
        """Discards input for a while. Closing with unread input would cause a TCP reset."""
        if self._has_input_ended:
            self._transport.close()
        elif not self._transport.is_closing():
            self._transport.write_eof()
            asyncio.get_running_loop().call_later(LINGER_S, self._transport.close)

    def abort(self) -> None:
        self._transport.abort()
