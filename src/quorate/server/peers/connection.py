"""One connection to or from another node: adds a socket, TLS and a timer to `wire.peer_link`."""

import asyncio
import math
import socket
import ssl
import sys
from typing import Protocol, cast

from quorate.node.memory_plan import MemoryPlan
from quorate.node.monitoring.meter import Traffic
from quorate.protocol.addresses import unmapped
from quorate.protocol.status import LinkFailure
from quorate.raft.configuration import NodeId
from quorate.raft.messages import PeerMessage
from quorate.runtime.clock import monotonic_us
from quorate.runtime.net.tcp import keep_alive
from quorate.runtime.tls.failures import describe_failure
from quorate.runtime.tls.session import TlsSession
from quorate.server.ports.connection_log import ConnectionLog
from quorate.wire.clock_message import ClockMessage
from quorate.wire.errors import PeerProtocolError, PeerRefusedError
from quorate.wire.peer_certificate import Certificate
from quorate.wire.peer_hello import Hello, PeerRefusal
from quorate.wire.peer_link import PeerConnection
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES

HANDSHAKE_TIMEOUT_S = 5.0
"""The timeout for connecting, and then again for the other side's hello."""
MAX_UNSENT_BYTES = 2 * LARGEST_REQUEST_BYTES
"""Messages are dropped while a link has more than this many unsent bytes.

The limit leaves room for heartbeats while the largest possible entry is queued.
"""
UNACKNOWLEDGED_S = 5.0
"""A connection is aborted when the other machine has acknowledged nothing for this long.

Otherwise TCP would keep backing off, and be slow to notice that the network has recovered. Idle
connections are probed every second. An open connection therefore means that the peer process was
running at most a few seconds ago.
"""


class LinkOwner(Protocol):
    """Receives a connection's events. `PeerLinks` implements it."""

    traffic: Traffic

    def why_unproven(self, node: NodeId, certificate: Certificate) -> str | None:
        """Returns why a certificate does not authenticate a node; None if it does."""

    def hello_received(self, protocol: PeerProtocol, theirs: Hello) -> None:
        """Accepts or refuses the other side, by `accept` or `refuse`."""

    def received(self, sender: NodeId, messages: list[PeerMessage]) -> None:
        """Handles messages. An empty list signals progress of an incoming large message."""

    def receipt_received(self, protocol: PeerProtocol) -> None:
        """Handles the progress of an outgoing large message."""

    def clock_message_received(self, protocol: PeerProtocol, message: ClockMessage) -> None:
        """Handles a request for this node's clock, or the other node's reply with its own."""

    def carrying_changed(self, protocol: PeerProtocol) -> None:
        """Handles the start or the end of the transfer of a large message to the other side."""

    def refused(self, protocol: PeerProtocol, error: PeerRefusedError) -> None:
        """Handles the other side's rejection of this node."""

    def link_lost(self, protocol: PeerProtocol) -> None:
        """Handles the end of the connection."""


class PeerProtocol(asyncio.Protocol):
    """One incoming or outgoing connection with another node.

    Args:
        mine: the hello that this node sends on the connection.
        tls: None for plaintext. For an incoming connection, the TLS handshake is already complete.
    """

    def __init__(
        self, mine: Hello, owner: LinkOwner, peer_log: ConnectionLog, tls: TlsSession | None = None
    ) -> None:
        self.mine = mine
        self.peer: NodeId | None = None
        """The node at the other end, once it is accepted."""
        self.certificate: Certificate | None = None
        """The other node's certificate, once it is verified."""
        self.failure = ""
        """Why the connection was refused or aborted, if it was."""
        self.failure_code = LinkFailure.OTHER
        self.is_carrying = False
        """Whether a large message is being sent to the other side."""
        self.heard_at = 0
        """When bytes last arrived, in microseconds."""
        self.follows_hint = False
        """Whether this node connects to a hinted IP address, where a stranger may answer."""
        self.closed = asyncio.Event()
        self._owner = owner
        self._traffic = owner.traffic
        self._tls = tls
        self._peer_log = peer_log
        self._connection = PeerConnection(mine)
        # Large messages waiting to be sent in pieces do not count, because they share their memory
        # with the log.
        self._max_buffered_bytes = MAX_UNSENT_BYTES
        if mine.memory_bytes:
            self._max_buffered_bytes = MemoryPlan(mine.memory_bytes).peer_bytes
        self._transport: asyncio.Transport | None = None
        self._address = ("", 0)
        self._is_unwanted = False
        self._handshake_limit: asyncio.TimerHandle
        self._made_at = 0

    @property
    def host(self) -> str:
        """The other side's IP address."""
        return self._address[0]

    def host_of(self, announced: str) -> str:
        """Returns the peer's source IP address if its hello announced `announced`; else ""."""
        hello = self._connection.hello
        return self.host if hello is not None and hello.peer_address == announced else ""

    def receipts_are_contact(self, incoming: PeerProtocol | None) -> bool:
        """Whether this outgoing connection's receipts count, given the peer's own connection."""
        heard_at = None if incoming is None else incoming.heard_at
        return self._connection.receipts_are_contact(heard_at=heard_at)

    # ------------------------------------------------------------------ socket events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """On an outgoing connection, starts TLS or sends this node's hello."""
        transport = cast(asyncio.Transport, transport)  # uvloop has another class
        self._transport = transport
        # Otherwise uvloop 0.22 holds small messages back until after the turn and its fsync.
        transport.set_write_buffer_limits(high=0)
        self._handshake_limit = asyncio.get_running_loop().call_later(
            HANDSHAKE_TIMEOUT_S, self.abort, f"no hello came within {HANDSHAKE_TIMEOUT_S:g} s"
        )
        address = transport.get_extra_info("peername")
        if address is None or self._is_unwanted:
            transport.abort()  # reset before it was accepted, or no longer wanted
            return
        # Kept for the log: the kernel forgets it when the other side resets the connection.
        self._address = unmapped(address[0]), address[1]
        try:
            _limit_silence(transport.get_extra_info("socket"))
        except OSError as error:  # macOS refuses it once the connection has been reset
            self.abort(error.strerror or str(error))
            return
        self._made_at = monotonic_us()
        if self.mine.to is None:
            return
        if self._tls is None:
            self._write(self._connection.greet())
        else:
            self.data_received(b"")

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Takes over from `server.ports.handshakes`, which has already read `data`."""
        self.connection_made(transport)
        if not transport.is_closing():
            self.data_received(data)

    def data_received(self, data: bytes) -> None:
        """Passes on the hello, then the messages."""
        if self._tls is not None:
            plain = self._decrypt(self._tls, data)
            if plain is None:
                return
            data = plain
        self.heard_at = monotonic_us()
        self._traffic.add_input(len(data), 0, self.heard_at)
        try:
            messages = self._connection.receive(data)
        except PeerProtocolError as error:
            self._fail(error)
            return
        if self.peer is not None:
            self._deliver(messages)
        elif self._connection.hello is not None and self._verify(self._connection.hello.sender):
            self._owner.hello_received(self, self._connection.hello)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._handshake_limit.cancel()
        if self._tls is not None and not (self._tls.is_established or self._is_unwanted):
            self._log("ended in the TLS handshake: the other node stops, or has no certificate")
        self.closed.set()
        self._owner.link_lost(self)

    def _decrypt(self, tls: TlsSession, data: bytes) -> bytes | None:
        """Returns plain text; None during the handshake and after a failure."""
        assert self._transport is not None
        try:
            if tls.is_established:
                return tls.decrypt(data)
            is_over = tls.shake_hands(data)
        except ssl.SSLError as error:
            self._transport.write(tls.take_output())
            is_refused = self.peer is None
            self.failure_code = LinkFailure.REFUSED if is_refused else LinkFailure.OTHER
            self._log(f"{'refused' if is_refused else 'broken off'}: {describe_failure(error)}")
            self.close()
            return None
        self._transport.write(tls.take_output())
        assert self.mine.to is not None
        if is_over and self._verify(self.mine.to):
            self._made_at = monotonic_us()
            self._write(self._connection.greet())
        return None

    def _verify(self, node: NodeId) -> bool:
        """Returns whether the certificate authenticates `node`, and rejects the peer if not."""
        if self._tls is None:
            return True
        certificate = self._tls.certificate()
        reason = self._owner.why_unproven(node, certificate)
        if reason is None:
            self.certificate = certificate
        else:
            self.refuse(PeerRefusal(reason))
        return reason is None

    def _deliver(self, messages: list[PeerMessage]) -> None:
        assert self.peer is not None
        # Skipped in the common case, when there are only small messages.
        if self.is_carrying or self._connection.owes_receipt or not messages:
            output = self._connection.take_output(monotonic_us())
            if output:
                self._write(output)
            self._note_carrying()
        if (about_clocks := self._connection.clock_message) is not None:
            self._connection.clock_message = None
            self._owner.clock_message_received(self, about_clocks)
            if not messages:
                return  # an empty list would signal progress of a large message
        if messages or self.mine.to is None:
            self._owner.received(self.peer, messages)
        else:
            self._owner.receipt_received(self)

    def _fail(self, error: PeerProtocolError) -> None:
        if isinstance(error, PeerRefusedError):
            self.failure_code = (
                LinkFailure.DATA_LOST if error.has_lost_data else LinkFailure.REFUSED
            )
        self.abort(str(error))
        # A refusal can stop this node permanently, so one from an unknown caller is ignored.
        is_known = (self.mine.to is not None and not self.follows_hint) or self.peer is not None
        if isinstance(error, PeerRefusedError) and is_known:
            self._owner.refused(self, error)

    # ------------------------------------------------------------------ actions

    def accept(self) -> None:
        """Lets messages through. On an incoming connection, first sends this node's hello."""
        assert self._connection.hello is not None
        self.peer = self._connection.hello.sender
        self._handshake_limit.cancel()
        if self.mine.to is None:
            self._write(self._connection.greet())
        try:
            messages = self._connection.accept(round_trip_us=monotonic_us() - self._made_at)
        except PeerProtocolError as error:
            self._fail(error)
        else:
            if messages or self._connection.owes_receipt:  # merely connecting is not progress
                self._deliver(messages)

    def refuse(self, refusal: PeerRefusal) -> None:
        """Sends the other side the reason why it is refused, and closes the connection."""
        assert self._transport is not None
        self.failure_code = LinkFailure.REFUSED
        self._log(f"refused: {refusal.reason}")
        final_bytes = self._connection.refuse(
            refusal.reason,
            was_removed=refusal.was_removed,
            is_outdated=refusal.is_outdated,
            has_lost_data=bool(refusal.has_lost_data),
        )
        self._write(final_bytes)
        self._transport.close()

    def dismiss(self, reason: str) -> None:
        """Reports to an accepted node that it was removed; that node closes the connection."""
        self._log(f"dismissed: {reason}")
        self._write(self._connection.dismiss(reason))

    def send(self, messages: list[PeerMessage]) -> None:
        """Sends messages together, or drops them if too much is unsent already."""
        assert self._transport is not None
        if self._is_unwanted:  # the hello sent on this connection may be outdated
            return
        buffered = self._transport.get_write_buffer_size()
        unsent = buffered + self._connection.waiting_bytes
        if buffered < self._max_buffered_bytes and unsent < MAX_UNSENT_BYTES:
            now = monotonic_us()
            self._write_at(self._connection.send(messages, now), now)
            self._note_carrying()

    def send_clock_message(self, message: ClockMessage) -> None:
        """Sends a message about clocks, or drops it if it would have to wait."""
        assert self._transport is not None
        if not self._transport.is_closing() and not self._transport.get_write_buffer_size():
            self._write(self._connection.send_clock_message(message))

    def close(self) -> None:
        """Closes the connection when all is sent, or as soon as it is made."""
        self._is_unwanted = True
        if self._transport is not None:
            self._transport.close()

    def abort(self, reason: str) -> None:
        """Closes the connection immediately, discarding unsent data, and logs the reason."""
        self._is_unwanted = True
        if self._transport is not None:
            self._log(f"broken off: {reason}")
            self._transport.abort()

    def _write(self, data: bytes) -> None:
        self._write_at(data, monotonic_us())

    def _write_at(self, data: bytes, now: int) -> None:
        assert self._transport is not None
        self._traffic.add_output(len(data), now)
        self._transport.write(data if self._tls is None else self._tls.encrypt(data))

    def _note_carrying(self) -> None:
        if self._connection.is_carrying != self.is_carrying:
            self.is_carrying = not self.is_carrying
            self._owner.carrying_changed(self)

    def _log(self, text: str) -> None:
        self.failure = text
        self._peer_log.warn(self._address, text, asyncio.get_running_loop().time())


def _limit_silence(connection: socket.socket) -> None:
    """Makes the kernel close the connection when the other machine stops responding."""
    keep_alive(connection, idle_s=1, interval_s=1, probes=math.ceil(UNACKNOWLEDGED_S))
    if sys.platform == "linux":  # other systems have no such per-connection limit
        limit_ms = round(UNACKNOWLEDGED_S * 1000)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)
