"""Runs the TLS handshakes of incoming connections, and limits what they can cost the node.

A handshake can take milliseconds of CPU time, and any machine can start one. Handshakes therefore
run in a separate thread, where OpenSSL releases the GIL, and are limited to a share of one CPU.
`handshake_queue` decides their order, and which are dropped when too many are pending.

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

from quorate.node.features.logins.failures import origin_of
from quorate.runtime.background import WorkerThread, report_failure
from quorate.runtime.clock import monotonic_us
from quorate.runtime.net.tcp import acknowledge_now
from quorate.runtime.tls.failures import describe_failure
from quorate.runtime.tls.session import RECORD_BYTES, TlsSession, has_whole_record
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshake_queue import REPLACEMENT_PERIOD_S, HandshakeQueue
from quorate.wire.peer_link import TLS_FIRST_BYTE

TLS_TIMEOUT_S = 10.0
"""How long a handshake waits for its client in total. Waiting for the node does not count."""
MAX_HELLO_BYTES = 4 * 1024
"""The maximum number of bytes read before a handshake begins. A usual ClientHello is shorter."""
MAX_HANDSHAKE_BYTES = 128 * 1024
"""The maximum number of bytes read from a connection during its handshake."""
TIME_SHARE = 0.5
"""The share of one CPU that each port may use for handshakes."""
MAX_CREDIT_US = 200_000
"""Unused CPU time accumulates up to this limit, so that a connection pool opens at full speed."""
BATCH_STEPS = 64
"""How many handshakes the thread advances in one batch.

Between two batches the thread waits for the event loop, which takes milliseconds on a busy node.
"""

MAX_TLS_HANDSHAKES = 1024
"""The number of pending TLS handshakes per port for which file descriptors are reserved."""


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
        limit: the maximum number of pending connections, and of handshakes that have begun.
        spare_places: returns how many more connections may wait for their handshake to begin,
            because the port has fewer established connections than it allows.
        on_established: sees each TLS connection before its successor does, and may end it.
    """

    def __init__(
        self,
        context: Callable[[bytes], ssl.SSLContext | None],
        successor: Callable[[TlsSession | None], Successor],
        *,
        plain_refusal: bytes | None,
        limit: int,
        log: ConnectionLog,
        spare_places: Callable[[], int] = lambda: 0,
        on_established: Callable[[asyncio.Transport, TlsSession], None] = lambda *_: None,
    ) -> None:
        self.context = context
        self.successor = successor
        self.on_established = on_established
        self.plain_refusal = plain_refusal
        self.refusals = log
        self.buffer = memoryview(bytearray(RECORD_BYTES))
        self._limit = limit
        self._spare_places = spare_places
        self._is_closed = False
        self._pending: HandshakeQueue[_Handshake] = HandshakeQueue(limit)
        self._stall_check: asyncio.TimerHandle | None = None
        self._credit_us = float(MAX_CREDIT_US)
        self._credited_at = monotonic_us()
        self._thread = WorkerThread("handshakes")
        self._working: asyncio.Task[None] | None = None

    def new_protocol(self) -> asyncio.BaseProtocol:
        return _Handshake(self)

    def free_places(self) -> int:
        """Returns how many more connections may be pending."""
        return self._limit + max(0, self._spare_places()) - len(self._pending)

    def close(self) -> None:
        """Ends all pending connections."""
        self._is_closed = True
        for handshake in self._pending.handshakes:
            handshake.abort()
        for waiting in (self._working, self._stall_check):
            if waiting is not None:
                waiting.cancel()
        self._thread.close(waits=False)

    def add(self, handshake: _Handshake, origin: str) -> None:
        """Adds a new connection."""
        self._pending.add(handshake, origin)
        if self._is_closed:
            handshake.abort()
        self.drop_excess()

    def drop_excess(self) -> None:
        """Evicts pending connections while there are too many."""
        while self.free_places() < 0:
            reason = f"{self._limit} TLS handshakes are pending, the most from this address"
            self._pending.first_to_drop().expire(reason)

    def remove(self, handshake: _Handshake) -> None:
        self._pending.discard(handshake)
        self._start_work()  # another handshake may be waiting for this place

    def enqueue(self, handshake: _Handshake) -> None:
        """Queues the next step of a handshake."""
        self._pending.input_arrived(handshake)
        self._start_work()

    def _start_work(self) -> None:
        is_working = self._working is not None and not self._working.done()
        if self._pending.has_input and not is_working and not self._is_closed:
            self._working = asyncio.create_task(self._work())
            self._working.add_done_callback(report_failure)

    def _take_batch(self) -> list[_Handshake]:
        loop = asyncio.get_running_loop()
        steps, replaced = self._pending.take_batch(BATCH_STEPS, loop.time())
        for handshake in steps:
            handshake.begin_step()
        for handshake in replaced:
            handshake.expire("its TLS handshake has stalled, and others are waiting")
        if not steps and self._pending.has_input:
            if self._stall_check is not None:
                self._stall_check.cancel()
            self._stall_check = loop.call_later(REPLACEMENT_PERIOD_S, self._start_work)
        return steps

    async def _work(self) -> None:
        while batch := self._take_batch():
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


def _compute(batch: list[_Handshake]) -> int:
    """Advances each handshake by one step. Returns the CPU time used, in microseconds."""
    began_ns = time.thread_time_ns()
    for handshake in batch:
        handshake.compute_step()
    return (time.thread_time_ns() - began_ns) // 1000


class _Handshake(asyncio.BufferedProtocol):
    """One pending connection.

    While its ClientHello is queued, the socket is still read, so that no work is wasted on a client
    that has given up. Later, nothing more is read while input waits for a step.
    """

    def __init__(self, owner: Handshakes) -> None:
        self._host = ""
        self._port = 0
        self._owner = owner
        self._transport: asyncio.Transport
        self._timer: asyncio.TimerHandle | None = None  # runs while it is the client's turn
        self._timer_started_s = 0.0
        self._time_left_s = TLS_TIMEOUT_S
        self._session: TlsSession | None = None
        self._input = b""
        self._read_bytes = 0
        self._has_begun = False
        self._is_refused = False
        self._has_left = False
        self._uses_tls = False
        self._failure = ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self._host, self._port = (transport.get_extra_info("peername") or ("", 0))[:2]
        self._start_timer()
        if self._host:
            self._owner.add(self, origin_of(self._host))
        else:  # it was reset before it was accepted
            self.abort()

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        if self._has_begun or self._is_refused:
            return self._owner.buffer
        return self._owner.buffer[: MAX_HELLO_BYTES - len(self._input)]

    def buffer_updated(self, nbytes: int) -> None:
        self._read_bytes += nbytes
        if self._read_bytes > MAX_HANDSHAKE_BYTES:
            self.expire("its TLS handshake is too long")
        elif nbytes and not self._is_refused:
            self._input += self._owner.buffer[:nbytes]
            self._uses_tls = self._uses_tls or self._input.startswith(TLS_FIRST_BYTE)
            if not self._uses_tls:  # the protocol must not change in the middle of a read
                self._transport.pause_reading()
                asyncio.get_running_loop().call_soon(self._handle_plain_text)
            elif self._has_begun or len(self._input) >= MAX_HELLO_BYTES:
                self._transport.pause_reading()
                self._wait_for_step()
            elif has_whole_record(self._input):
                self._wait_for_step()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._leave()

    def begin_step(self) -> None:
        """Leaves the input to the handshake thread, until `finish_step`."""
        self._has_begun = True
        if not self._transport.is_closing():
            self._transport.pause_reading()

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
        self._start_timer()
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
            self._owner.on_established(self._transport, self._session)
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

    def _wait_for_step(self) -> None:
        self._stop_timer()
        self._owner.enqueue(self)

    def _start_timer(self) -> None:
        loop = asyncio.get_running_loop()
        self._timer_started_s = loop.time()
        self._timer = loop.call_later(
            self._time_left_s, self.expire, f"no TLS handshake within {TLS_TIMEOUT_S:g} s"
        )

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._time_left_s -= asyncio.get_running_loop().time() - self._timer_started_s
            self._timer.cancel()
            self._timer = None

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
        self._stop_timer()
        self._owner.remove(self)

    def _log(self, text: str) -> None:
        self._owner.refusals.warn((self._host, self._port), text, asyncio.get_running_loop().time())
