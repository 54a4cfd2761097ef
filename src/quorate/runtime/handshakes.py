"""New connections to a port with TLS, until their handshake is over.

A handshake takes as much processor time as a hundred commands, and any machine can ask for one. So
handshakes get a share of the event loop's time, in which the addresses take turns. When too many
are pending, the address with the most loses its oldest. A flood therefore mainly delays itself.

The first byte tells TLS from plain text. In the end the transport is handed to the port's protocol.
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import Protocol, cast

from quorate.runtime.clock import monotonic_us
from quorate.runtime.connection_log import ConnectionLog
from quorate.runtime.tls_session import RECORD_BYTES, TlsSession, describe_failure
from quorate.wire.peer_link import TLS_FIRST_BYTE

TLS_TIMEOUT_S = 10.0
"""From the start of a connection to the end of its handshake."""
MAX_HANDSHAKE_BYTES = 128 * 1024
"""The most that is read of a connection until then."""
TIME_SHARE = 0.15
"""The share of the event loop's time for the handshakes of one port."""
MAX_CREDIT_US = 200_000
"""Unused time is saved up to this, so that a pool of connections opens at full speed."""
MAX_DEBT_US = 10_000
"""A step that overdraws the credit by more was interrupted by the system."""
SLICE_US = 1000
"""After this time, one pass of the event loop starts no further step of a handshake."""


class Successor(Protocol):
    """The asyncio protocol that serves a connection after the handshake."""

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Starts with a connection, of which up to `RECORD_BYTES` were read already."""


class Handshakes:
    """The pending connections of one port.

    Args:
        context: returns the present TLS context.
        successor: makes the protocol for a connection; its argument is None for plain text.
        plain_refusal: the answer to plain text; None if that is accepted.
        limit: of pending connections.
        log: for refusals.
    """

    def __init__(
        self,
        context: Callable[[], ssl.SSLContext],
        successor: Callable[[TlsSession | None], Successor],
        *,
        plain_refusal: bytes | None,
        limit: int,
        log: ConnectionLog,
    ) -> None:
        self.context = context
        self.successor = successor
        self.plain_refusal = plain_refusal
        self.refusals = log
        self.buffer = memoryview(bytearray(RECORD_BYTES))
        self._limit = limit
        self._pending = _ByHost()
        self._waiting = _ByHost()  # those with input
        self._credit_us = float(MAX_CREDIT_US)
        self._credited_at = monotonic_us()
        self._next_slice: asyncio.Handle | None = None

    def new_protocol(self) -> asyncio.BaseProtocol:
        """Returns the protocol for a new connection."""
        return _Handshake(self)

    def close(self) -> None:
        """Ends all pending connections."""
        while self._pending:
            self._pending.take_in_turn().abort()

    def add(self, handshake: "_Handshake") -> None:
        """Counts a new connection, and makes room for it."""
        self._pending.add(handshake)
        if len(self._pending) > self._limit:
            reason = f"{self._limit} TLS handshakes are pending, the most from this address"
            self._pending.oldest_of_busiest().expire(reason)

    def remove(self, handshake: "_Handshake") -> None:
        """Forgets a connection."""
        self._pending.discard(handshake)
        self._waiting.discard(handshake)

    def enqueue(self, handshake: "_Handshake") -> None:
        """Has the next step of a handshake made in its turn."""
        self._waiting.add(handshake)
        if self._next_slice is None:
            self._next_slice = asyncio.get_running_loop().call_soon(self._run_slice)

    def _run_slice(self) -> None:
        began = now = monotonic_us()
        earned_us = (began - self._credited_at) * TIME_SHARE
        credit_us = min(MAX_CREDIT_US, self._credit_us + earned_us)
        while self._waiting and now - began < min(SLICE_US, credit_us):
            self._waiting.take_in_turn().step()
            now = monotonic_us()
        self._credit_us, self._credited_at = max(-MAX_DEBT_US, credit_us - (now - began)), began
        self._next_slice = None
        if self._waiting:
            pause_us = max(0.0, SLICE_US - self._credit_us) / TIME_SHARE
            loop = asyncio.get_running_loop()
            self._next_slice = loop.call_later(pause_us / 1e6, self._run_slice)


class _ByHost:
    """A queue of connections for each host."""

    def __init__(self) -> None:
        self._queues: dict[str, dict[_Handshake, None]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def add(self, handshake: "_Handshake") -> None:
        self._queues.setdefault(handshake.host, {})[handshake] = None
        self._count += 1

    def discard(self, handshake: "_Handshake") -> None:
        queue = self._queues.get(handshake.host, {})
        if handshake in queue:
            self._count -= 1
            del queue[handshake]
            if not queue:
                del self._queues[handshake.host]

    def oldest_of_busiest(self) -> "_Handshake":
        longest = max(self._queues.values(), key=len)
        return next(iter(longest))

    def take_in_turn(self) -> "_Handshake":
        host = next(iter(self._queues))
        queue = self._queues[host] = self._queues.pop(host)  # behind the other hosts
        handshake = next(iter(queue))
        self.discard(handshake)
        return handshake


class _Handshake(asyncio.BufferedProtocol):
    """One pending connection. Nothing more is read while its input waits for a step."""

    def __init__(self, owner: Handshakes) -> None:
        self.host = ""
        self._port = 0
        self._owner = owner
        self._transport: asyncio.Transport
        self._timer: asyncio.TimerHandle
        self._session: TlsSession | None = None
        self._input = b""
        self._read_bytes = 0
        self._is_refused = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self.host, self._port = (transport.get_extra_info("peername") or ("", 0))[:2]
        self._timer = asyncio.get_running_loop().call_later(
            TLS_TIMEOUT_S, self.expire, f"no TLS handshake within {TLS_TIMEOUT_S:g} s"
        )
        self._owner.add(self)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        return self._owner.buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._read_bytes += nbytes
        if self._read_bytes > MAX_HANDSHAKE_BYTES:
            self.expire("its TLS handshake is too long")
        elif nbytes and not self._is_refused:
            self._input = self._owner.buffer[:nbytes].tobytes()
            self._transport.pause_reading()
            self._owner.enqueue(self)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._leave()

    def step(self) -> None:
        """Handles the input."""
        if self._transport.is_closing():
            return
        if not self._may_be_plain:
            self._shake_hands()
        elif self._owner.plain_refusal is None:
            self._hand_over()
        else:
            self._refuse(self._owner.plain_refusal, "it does not use TLS")

    def expire(self, reason: str) -> None:
        """Stops waiting for the handshake."""
        if self._may_be_plain and self._owner.plain_refusal is None:
            self._hand_over()  # a plain client may be silent for any time
            return
        if not self._is_refused:
            self._log(f"broken off: {reason}")
        self.abort()

    def abort(self) -> None:
        """Ends the connection at once."""
        self._leave()
        self._transport.abort()

    @property
    def _may_be_plain(self) -> bool:
        return self._session is None and not self._input.startswith(TLS_FIRST_BYTE)

    def _shake_hands(self) -> None:
        session = self._session = self._session or TlsSession(self._owner.context())
        data, self._input = self._input, b""
        try:
            session.shake_hands(data)
        except ssl.SSLError as error:
            self._refuse(session.take_output(), describe_failure(error))
            return
        self._transport.write(session.take_output())
        if session.is_established:
            self._hand_over()
        else:
            self._transport.resume_reading()

    def _refuse(self, answer: bytes, reason: str) -> None:
        """Answers, and drops further input: closing with unread input could discard the answer."""
        self._is_refused = True
        self._log(f"refused: {reason}")
        self._transport.write(answer)
        self._transport.resume_reading()
        try:
            self._transport.write_eof()
        except OSError:  # it was reset
            self.abort()

    def _hand_over(self) -> None:
        self._leave()
        transport = self._transport
        if transport.is_closing():
            return
        successor = self._owner.successor(self._session)
        transport.pause_reading()  # uvloop chooses how to read for a protocol when it resumes
        transport.set_protocol(cast(asyncio.BaseProtocol, successor))
        transport.resume_reading()
        successor.take_over(transport, self._input)

    def _leave(self) -> None:
        self._timer.cancel()
        self._owner.remove(self)

    def _log(self, text: str) -> None:
        self._owner.refusals.warn((self.host, self._port), text, asyncio.get_running_loop().time())
