"""Runs the TLS handshakes of incoming connections, and limits what they can cost the node.

A handshake can take milliseconds of CPU time, and any machine can start one. Handshakes therefore
run in a separate thread, where OpenSSL releases the GIL. They are limited to a share of one CPU,
and source addresses are served round-robin. When too many are pending, the oldest handshake from
the busiest address is dropped. A flood thus mostly delays its own sender.

A connection's first byte distinguishes TLS from plaintext. After the handshake, if any, the
transport is handed to the port's own protocol.
"""

import asyncio
import resource
import ssl
import time
from collections.abc import Callable
from functools import partial
from typing import Protocol, cast

from quorate.node.logins.failures import origin_of
from quorate.runtime.background import WorkerThread, report_failure
from quorate.runtime.clock import monotonic_us
from quorate.runtime.net.tcp import acknowledge_now
from quorate.runtime.tls.failures import describe_failure
from quorate.runtime.tls.session import RECORD_BYTES, TlsSession
from quorate.server.ports.connection_log import ConnectionLog
from quorate.wire.peer_link import TLS_FIRST_BYTE

TLS_TIMEOUT_S = 10.0
"""The longest time from the start of a connection to the end of its handshake."""
MAX_HANDSHAKE_BYTES = 128 * 1024
"""The maximum number of bytes read from a connection during its handshake."""
TIME_SHARE = 0.5
"""The share of one CPU that each port may use for handshakes."""
MAX_CREDIT_US = 200_000
"""Unused CPU time accumulates up to this limit, so that a connection pool opens at full speed."""
BATCH_STEPS = 8
"""How many handshakes the thread advances in one batch."""

MAX_TLS_HANDSHAKES = 1024
"""The maximum number of pending TLS handshakes per port."""


class Successor(Protocol):
    """The asyncio protocol that serves a connection after the handshake."""

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Takes over a connection. `data`, at most `RECORD_BYTES`, has already been read."""


class Handshakes:
    """The connections on one port that have not completed their handshake.

    Args:
        context: chooses the TLS context from a connection's first bytes, or returns None if it
            needs more bytes.
        successor: creates the protocol for a connection. Its argument is None for plaintext.
        plain_refusal: the reply that rejects a plaintext connection; None to accept plaintext.
        limit: the maximum number of pending connections.
    """

    def __init__(
        self,
        context: Callable[[bytes], ssl.SSLContext | None],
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
        self._is_closed = False
        self._pending = _ByOrigin()
        self._waiting = _ByOrigin()  # pending connections with unprocessed input
        self._credit_us = float(MAX_CREDIT_US)
        self._credited_at = monotonic_us()
        self._thread = WorkerThread("handshakes")
        self._working: asyncio.Task[None] | None = None

    def new_protocol(self) -> asyncio.BaseProtocol:
        return _Handshake(self)

    def close(self) -> None:
        """Ends all pending connections."""
        while self._pending:
            self._pending.take_round_robin().abort()
        if self._working is not None:
            self._working.cancel()
        self._thread.close(waits=False)
        self._is_closed = True

    def add(self, handshake: "_Handshake") -> None:
        """Adds a new connection, and evicts one if the limit is exceeded."""
        self._pending.add(handshake)
        if self._is_closed:
            handshake.abort()
        elif len(self._pending) > self._limit:
            reason = f"{self._limit} TLS handshakes are pending, the most from this address"
            self._pending.oldest_of_busiest().expire(reason)

    def remove(self, handshake: "_Handshake") -> None:
        self._pending.discard(handshake)
        self._waiting.discard(handshake)

    def enqueue(self, handshake: "_Handshake") -> None:
        """Queues the next step of a handshake."""
        self._waiting.add(handshake)
        if self._working is None or self._working.done():
            self._working = asyncio.create_task(self._work())
            self._working.add_done_callback(report_failure)

    async def _work(self) -> None:
        while self._waiting:
            count = min(BATCH_STEPS, len(self._waiting))
            batch = [self._waiting.take_round_robin() for _ in range(count)]
            used_us = await asyncio.wrap_future(self._thread.submit(partial(_compute, batch)))
            for handshake in batch:
                handshake.finish_step()
            now = monotonic_us()
            earned_us = (now - self._credited_at) * TIME_SHARE
            self._credit_us = min(MAX_CREDIT_US, self._credit_us + earned_us) - used_us
            self._credited_at = now
            if self._credit_us < 0:
                await asyncio.sleep(-self._credit_us / TIME_SHARE / 1e6)


def handshake_limit() -> int:
    """Returns the limit on pending handshakes per port: at most 1/8 of the open file limit."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return (
        MAX_TLS_HANDSHAKES if soft == resource.RLIM_INFINITY else min(MAX_TLS_HANDSHAKES, soft // 8)
    )


def _compute(batch: list["_Handshake"]) -> int:
    """Advances each handshake by one step. Returns the CPU time used, in microseconds."""
    began_ns = time.thread_time_ns()
    for handshake in batch:
        handshake.compute_step()
    return (time.thread_time_ns() - began_ns) // 1000


class _ByOrigin:
    """A queue of connections for each IPv4 address or IPv6 network."""

    def __init__(self) -> None:
        self._queues: dict[str, dict[_Handshake, None]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def add(self, handshake: "_Handshake") -> None:
        self._queues.setdefault(handshake.origin, {})[handshake] = None
        self._count += 1

    def discard(self, handshake: "_Handshake") -> None:
        queue = self._queues.get(handshake.origin, {})
        if handshake in queue:
            self._count -= 1
            del queue[handshake]
            if not queue:
                del self._queues[handshake.origin]

    def oldest_of_busiest(self) -> "_Handshake":
        longest = max(self._queues.values(), key=len)
        return next(iter(longest))

    def take_round_robin(self) -> "_Handshake":
        origin = next(iter(self._queues))
        queue = self._queues[origin] = self._queues.pop(origin)  # move to the back
        handshake = next(iter(queue))
        self.discard(handshake)
        return handshake


class _Handshake(asyncio.BufferedProtocol):
    """One pending connection. Nothing more is read while its input waits for a step."""

    def __init__(self, owner: Handshakes) -> None:
        self.origin = ""
        self._host = ""
        self._port = 0
        self._owner = owner
        self._transport: asyncio.Transport
        self._timer: asyncio.TimerHandle
        self._session: TlsSession | None = None
        self._input = b""
        self._read_bytes = 0
        self._is_refused = False
        self._has_left = False
        self._uses_tls = False
        self._failure = ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self._host, self._port = (transport.get_extra_info("peername") or ("", 0))[:2]
        self.origin = origin_of(self._host)
        self._timer = asyncio.get_running_loop().call_later(
            TLS_TIMEOUT_S, self.expire, f"no TLS handshake within {TLS_TIMEOUT_S:g} s"
        )
        if self._host:
            self._owner.add(self)
        else:  # it was reset before it was accepted
            self.abort()

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        return self._owner.buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._read_bytes += nbytes
        if self._read_bytes > MAX_HANDSHAKE_BYTES:
            self.expire("its TLS handshake is too long")
        elif nbytes and not self._is_refused:
            self._input += self._owner.buffer[:nbytes]
            self._transport.pause_reading()
            self._uses_tls = self._uses_tls or self._input.startswith(TLS_FIRST_BYTE)
            if self._uses_tls:
                self._owner.enqueue(self)
            else:  # the protocol must not change in the middle of a read
                asyncio.get_running_loop().call_soon(self._handle_plain_text)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._leave()

    def compute_step(self) -> None:
        """Processes the input in the handshake thread, while the event loop does not touch it."""
        if self._session is None:
            if (context := self._owner.context(self._input)) is None:
                return
            self._session = TlsSession(context)
        try:
            self._session.shake_hands(self._input)
        except ssl.SSLError as error:
            self._failure = describe_failure(error)
        self._input = b""

    def finish_step(self) -> None:
        """Sends the output of `compute_step`."""
        if self._transport.is_closing():
            return
        if self._session is None:
            self._transport.resume_reading()
            return
        if self._failure:
            self._refuse(self._session.take_output(), self._failure)
            return
        # The last step has no answer, and Nagle's algorithm would delay the client's first command.
        acknowledge_now(self._transport.get_extra_info("socket"))
        self._transport.write(self._session.take_output())
        if self._session.is_established:
            self._hand_over()
        else:
            self._transport.resume_reading()

    def expire(self, reason: str) -> None:
        """Stops waiting for the handshake."""
        if not self._uses_tls and self._owner.plain_refusal is None:
            self._hand_over()  # a plaintext client may stay idle indefinitely
            return
        if not self._is_refused:
            self._log(f"broken off: {reason}")
        self.abort()

    def abort(self) -> None:
        self._leave()
        self._transport.abort()

    def _handle_plain_text(self) -> None:
        if self._has_left or self._transport.is_closing():
            return
        if self._owner.plain_refusal is None:
            self._hand_over()
        else:
            self._refuse(self._owner.plain_refusal, "it does not use TLS")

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
        self._has_left = True
        self._timer.cancel()
        self._owner.remove(self)

    def _log(self, text: str) -> None:
        self._owner.refusals.warn((self._host, self._port), text, asyncio.get_running_loop().time())
