"""Avoids a deadlock with clients that send a whole pipeline before they read any reply.

The node stops accepting requests from a client that has unread replies, but such a client reads
nothing until it has sent everything. Both would wait forever, or the client would time out and
retry its writes. So the server keeps reading, and buffers the input in a spool. The node receives
that input once the client starts reading replies. Clients that do read get normal TCP backpressure.
"""

import asyncio
from collections.abc import Callable

from quorate.runtime.net.tcp import has_unread_input, unacknowledged_bytes
from quorate.server.clients.clients import SLICE_BYTES, Clients
from quorate.server.clients.spool import BLOCK_BYTES, Spool, SpoolSpace

STALLED_AFTER_S = 0.1
"""A client counts as stalled when its socket has accepted no reply data for this long."""
REFUSE_AFTER_S = 1.0
"""How long a stalled client waits for spool space. This is well below clients' timeouts."""
SENDING_GRACE_S = 10.0
"""How long sending counts as progress for a stalled client.

The time is limited because other clients may need the memory that its replies occupy. It restarts
whenever the node is slower than the client, until the spool overflows.
"""


class ReadAhead:
    """Decides when to read from the socket of a client that has left replies unread.

    Implements `SpoolHolder`.

    Args:
        is_node_ready: whether the node currently accepts this client's input.
        pass_on: passes input to the node.
        on_drained: called when the node has received all input and would accept more.
        on_overflow: called when the rest of the pipeline must be rejected for lack of space.
    """

    def __init__(
        self,
        transport: asyncio.Transport,
        clients: Clients,
        connection: int,
        space: SpoolSpace,
        *,
        is_node_ready: bool,
        pass_on: Callable[[bytes], None],
        on_drained: Callable[[], None],
        on_overflow: Callable[[], None],
    ) -> None:
        self._is_node_ready = is_node_ready
        self._transport = transport
        self._clients = clients
        self._connection = connection
        self._space = space
        self._pass_on = pass_on
        self._on_drained = on_drained
        self._on_overflow = on_overflow
        self._loop = asyncio.get_running_loop()
        self._spool = Spool(space, self._feed)
        self._grace_until = 0.0
        self._has_overflowed = False
        self._stall_timer: asyncio.TimerHandle | None = None
        self._refusal_timer: asyncio.TimerHandle | None = None
        self._unreported_bytes = 0
        self._has_input_ended = False
        self._is_closed = False
        self._active_at = self._loop.time()
        space.holders.add(self)

    @property
    def has_input(self) -> bool:
        """Whether input waits in the spool."""
        return not self._spool.is_empty

    @property
    def spooled_bytes(self) -> int:
        return self._spool.size

    @property
    def is_idle(self) -> bool:
        is_quiet = self._loop.time() - self._active_at >= REFUSE_AFTER_S
        if not (is_quiet and self._is_stalled) or self._transport.is_closing():
            return False
        return not self._is_waiting_to_send()

    def overflow(self) -> None:
        self._has_overflowed = True
        self._space.holders.discard(self)
        self._on_overflow()

    def limit(self, buffer: memoryview) -> memoryview:
        """Returns the part of the buffer to read into, limited to a fair share of the spool."""
        return buffer if self._is_direct else buffer[: max(SLICE_BYTES, self._space.share_bytes)]

    def receive(self, data: bytes) -> None:
        """Handles plain text from the socket."""
        self._active_at = self._loop.time()
        if self._is_stalled:
            self._report_progress(len(data))
        if self._is_direct:
            self._pass_on(data)
        else:
            self._spool.add(data)
            self._clients.set_spooling(self._connection, is_spooling=self.has_input)
            self._transport.pause_reading()  # or uvloop would keep reading and fill the spool
            self._loop.call_soon(self._update_reading)

    def end_input(self) -> None:
        """Stops reading the socket, because the client has ended its stream."""
        self._has_input_ended = True
        self._cancel_refusal()

    def replies_blocked(self) -> None:
        """Notes that the socket takes no more replies."""
        if self._stall_timer is None and not self._is_closed:
            self._stall_timer = self._loop.call_later(STALLED_AFTER_S, self._stall)

    def replies_moved(self) -> None:
        """Notes that the socket has taken replies."""
        self._active_at = self._loop.time()
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        self._stall_timer = None
        self._space.filling.discard(self._spool)
        self._update_reading()

    def pause(self) -> None:
        """Stops passing input to the node."""
        self._is_node_ready = False
        self._update_reading()

    def resume(self) -> None:
        """Resumes passing input to the node."""
        self._is_node_ready = True
        self._loop.call_soon(self._feed)

    def close(self) -> None:
        """Drops the input, and leaves the socket to the caller."""
        self._is_closed = True
        self._spool.close()
        self._space.holders.discard(self)
        self._space.stop_waiting(self._update_reading)
        self._cancel_refusal()
        self.replies_moved()

    @property
    def _is_direct(self) -> bool:
        return self._is_node_ready and self._spool.is_empty

    @property
    def _is_stalled(self) -> bool:
        return self._spool in self._space.filling

    def _stall(self) -> None:
        if not self._clients.is_unauthenticated(self._connection):
            self._space.filling.add(self._spool)
            self._grace_until = self._loop.time() + SENDING_GRACE_S
            self._update_reading()

    def _report_progress(self, size: int) -> None:
        now, is_waiting = self._loop.time(), self._is_waiting_to_send()
        if is_waiting and not self._has_overflowed:
            self._grace_until = now + SENDING_GRACE_S
        self._unreported_bytes += size
        if now < self._grace_until and (is_waiting or self._unreported_bytes >= BLOCK_BYTES):
            self._unreported_bytes = 0
            self._clients.progressed(self._connection)

    def _feed(self) -> None:
        """Passes the next part of the spool to the node, then yields to other work."""
        if self._is_closed or not self._is_node_ready:
            return
        if self.has_input:
            data = self._spool.take(len(self._clients.read_buffer()))
            if not data:
                return
            self._clients.set_spooling(self._connection, is_spooling=self.has_input)
            self._pass_on(data)
        if self._is_direct:
            self._on_drained()
        elif self._is_node_ready:
            self._loop.call_soon(self._feed)
        self._update_reading()

    def _update_reading(self) -> None:
        if self._is_closed or self._has_input_ended:
            return
        if self._is_direct or (self._is_stalled and self._space.has_room):
            self._cancel_refusal()
            self._transport.resume_reading()
            return
        self._transport.pause_reading()
        if not self._is_stalled:
            self._cancel_refusal()
            return
        self._space.wait_for_room(self._update_reading)
        if self._refusal_timer is None:
            self._schedule_refusal()

    def _schedule_refusal(self) -> None:
        if not self._transport.is_closing():
            unread = self._unread_bytes()
            self._refusal_timer = self._loop.call_later(REFUSE_AFTER_S, self._refuse, unread)

    def _refuse(self, unread_before: int) -> None:
        if self._transport.is_closing() or self._has_overflowed:
            return
        # Reject nothing if the client has no more to send, or is reading its replies slowly.
        if self._is_waiting_to_send() and self._unread_bytes() == unread_before:
            for holder in self._space.choose_refused(self, REFUSE_AFTER_S / 2):
                holder.overflow()
            self._clients.progressed(self._connection)  # the client did not cause this wait
        self._schedule_refusal()

    def _is_waiting_to_send(self) -> bool:
        return has_unread_input(self._transport.get_extra_info("socket"))

    def _unread_bytes(self) -> int:
        return unacknowledged_bytes(self._transport.get_extra_info("socket"))

    def _cancel_refusal(self) -> None:
        if self._refusal_timer is not None:
            self._refusal_timer.cancel()
            self._refusal_timer = None
