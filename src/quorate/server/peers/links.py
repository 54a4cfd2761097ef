"""Maintains the links to other nodes, doing the I/O for `cluster.peer_admission`.

A node sends on the connections that it opened, and receives on the connections that it accepted.
Each direction therefore connects, fails and reconnects independently. Messages for a node that is
unreachable or reads too slowly are dropped, which Raft tolerates.

After a node has moved, DNS caches may return its old IP address for a long time. Each accepted
hello therefore gives *hints*: the sender's IP address, and those at which it reaches other nodes.
The latter connect two nodes that have both moved. A hint is tried only after the peer's name has
failed, and is dropped if it fails too, as it may behind NAT. The handshake checks who answers.
"""

import asyncio
import contextlib
import ipaddress
import random
from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

import msgspec

from quorate.client.core.backoff import Backoff
from quorate.cluster.founding import Founding
from quorate.cluster.peer_admission import PeerAdmission
from quorate.cluster.peer_decisions import (
    AbortLink,
    AcceptLink,
    CloseLink,
    DismissPeer,
    LinkDown,
    LinkUp,
    RefuseLink,
    RememberOrigin,
    RememberPeer,
    RetryNow,
    StartConnecting,
    StopConnecting,
)
from quorate.node.monitoring.meter import Traffic
from quorate.protocol.addresses import parse_address
from quorate.protocol.status import LinkFailure
from quorate.raft.configuration import Membership, NodeId
from quorate.raft.messages import PeerMessage
from quorate.raft.ready import Acknowledged
from quorate.runtime.background import report_failure
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.runtime.net.connecting import connect_to, is_port_closed
from quorate.runtime.net.resolver import find, is_literal
from quorate.runtime.tls.session import TlsSession
from quorate.server.peers.connection import HANDSHAKE_TIMEOUT_S, PeerProtocol
from quorate.server.ports.connection_log import ConnectionLog
from quorate.server.ports.handshakes import Handshakes, handshake_limit
from quorate.server.ports.node_tls import NodeTls
from quorate.storage.errors import StorageError
from quorate.storage.store import Store
from quorate.wire.clock_message import ClockMessage
from quorate.wire.errors import PeerRefusedError
from quorate.wire.peer_certificate import Certificate
from quorate.wire.peer_hello import Hello
from quorate.wire.peer_link import PeerConnection

FIRST_BACKOFF_S = 0.05
"""The longest pause after the first failed attempt to connect. It doubles with each failure."""
LONGEST_BACKOFF_S = 1.0
"""The longest pause after any number of failed attempts."""
HINT_DELAY_S = 0.5
"""How long an unanswered attempt to connect may delay trying a hint."""
MAX_HINTS = 32
"""The most hints about other nodes in one hello, whose size is limited."""
DISMISSAL_S = 1.0
"""For this time, a removed node still gets answers to messages sent before it was dismissed."""
_NEEDS_TLS = "it accepts only TLS: give this node a certificate, and --tls-mode prefer or require"
_EMBEDDED_NEEDS_TLS = "it accepts only TLS: give this node a certificate with tls="


class LinkListener(Protocol):
    """Receives messages and link state changes. The driver implements it."""

    def received(self, sender: NodeId, messages: list[PeerMessage]) -> None:
        """Handles messages from another node."""

    def link_changed(self, peer: NodeId, *, up: bool) -> None:
        """Handles a connection that was made or was lost, in either direction."""

    def link_carries(self, peer: NodeId, *, is_carrying: bool) -> None:
        """Handles the start or the end of the transfer of a large message to another node."""

    def sign_of_life(self, peer: NodeId) -> None:
        """Handles a part of a large message from another node, or a receipt that is contact."""

    def link_made(self, peer: NodeId) -> None:
        """Handles a new link to another node."""

    def link_failed(self, peer: NodeId, failure: str, code: LinkFailure) -> None:
        """Handles the loss of the link to another node, or a failed attempt to open one."""

    def peer_announced(self, hello: Hello) -> None:
        """Handles the hello that another node has just sent."""

    def peer_identified(self, peer: NodeId, data_id: str) -> None:
        """Handles the identity of a member's data directory."""

    def removed(self) -> None:
        """Handles the removal of this node from the cluster."""

    def acknowledged_by(self, peer: NodeId) -> Acknowledged | None:
        """Returns what another node has acknowledged to this one, if this one leads."""


class PeerLinks:
    """All of a node's incoming and outgoing peer connections.

    Args:
        hello: the template for this node's hello; `to` and `member_since` are filled in later.
        store: saves the cluster's origin and the ids of other nodes' data directories.
        given_addresses: additional addresses of other nodes, given by the operator.
        connect_address: maps a peer's address to the address to connect to; unchanged by default.
        on_failure: called with a fatal storage error. By default the event loop reports the error.
    """

    def __init__(
        self,
        hello: Hello,
        membership: Membership,
        *,
        store: Store,
        rng: random.Random,
        founding: Founding | None = None,
        given_addresses: Mapping[NodeId, str] | None = None,
        connect_address: Callable[[str], str] = str,
        on_failure: Callable[[StorageError], None] | None = None,
        tls: NodeTls | None = None,
    ) -> None:
        self.has_unknown_host = asyncio.Event()
        """Set when a certificate was rejected that might match a newer member list."""
        self.on_clock_message: Callable[[PeerProtocol, ClockMessage], None] = lambda *_: None
        """Handles messages about clocks; by default they are ignored."""
        self._peer_log = ConnectionLog("peer")
        self._admission = PeerAdmission[PeerProtocol](
            hello,
            membership,
            data_ids=store.identity.peer_data_ids,
            given_addresses=given_addresses,
            founding=founding,
        )
        self._store = store
        self._rng = rng
        self._connect_address = connect_address
        self._on_failure = on_failure
        self._listener: LinkListener
        self._open: set[PeerProtocol] = set()  # incoming
        self._connecting: dict[NodeId, asyncio.Task[None]] = {}
        self._retry_now: dict[NodeId, asyncio.Event] = {}
        self._hints: dict[NodeId, str] = {}
        self._attempts: dict[asyncio.Timeout, NodeId] = {}  # not connected yet
        self._tls = tls
        self.traffic = Traffic()
        self._handshakes: Handshakes | None = None
        if tls is not None:
            reason = _EMBEDDED_NEEDS_TLS if hello.is_embedded else _NEEDS_TLS
            refusal = PeerConnection(self._admission.hello_to(None)).refuse(reason)
            self._handshakes = Handshakes(
                lambda _hello: tls.contexts.from_peers,
                self._new_incoming,
                plain_refusal=None if tls.accepts_plain_text else refusal,
                limit=handshake_limit(),
                log=self._peer_log,
            )

    def start(self, listener: LinkListener) -> None:
        """Starts connecting to the other nodes. Call this before accepting their connections."""
        self._listener = listener
        self._admission.start(monotonic_us())
        self._carry_out_decisions()

    def incoming_protocol(self) -> asyncio.BaseProtocol:
        """Returns the protocol for a connection that another node has opened."""
        if self._handshakes is None:
            return self._new_incoming(None)
        return self._handshakes.new_protocol()

    def _new_incoming(self, session: TlsSession | None) -> PeerProtocol:
        protocol = self._new_protocol(None, session)
        self._open.add(protocol)
        self._admission.incoming_opened(protocol)
        self._carry_out_decisions()
        return protocol

    def _new_protocol(self, to: NodeId | None, session: TlsSession | None) -> PeerProtocol:
        hello = self._admission.hello_to(to, date_ms=wall_clock_ms())
        hosts = {link.peer: link.host for link in self.outgoing()[:MAX_HINTS] if link.peer}
        hello = msgspec.structs.replace(hello, hosts=hosts | hello.hosts)
        return PeerProtocol(hello, self, self._peer_log, session)

    def level_raised(self, level: int) -> None:
        self._admission.level_raised(level, monotonic_us())
        self._carry_out_decisions()

    def memory_changed(self, memory_bytes: int) -> None:
        self._admission.memory_changed(memory_bytes)

    def log_begun(self) -> None:
        self._admission.log_begun()
        self._carry_out_decisions()

    def review_founding(self) -> None:
        self._admission.review_founding(monotonic_us())
        self._carry_out_decisions()

    def members_changed(self, membership: Membership) -> None:
        self._admission.members_changed(membership, monotonic_us())
        self._carry_out_decisions()

    def members_reported(self, addresses: Mapping[NodeId, str], index: int) -> None:
        """Reports to `PeerAdmission` the members that another node has listed."""
        self._admission.members_reported(addresses, index)

    def end_distrusted_links(self) -> None:
        """Ends the links with nodes whose certificates are no longer trusted."""
        assert self._tls is not None
        trust = self._tls.contexts.trust
        for link in [*self._open, *self.outgoing()]:
            if link.certificate and (reason := trust.why_withdrawn(link.certificate)):
                link.abort(f"its certificate {reason}")

    def outgoing(self) -> list[PeerProtocol]:
        """Returns the links on which this node sends."""
        return list(filter(None, map(self._admission.outgoing, self._connecting)))

    def send(self, to: NodeId, messages: list[PeerMessage]) -> None:
        """Sends messages, or drops them if there is no link."""
        protocol = self._admission.link_for_messages(to)
        if protocol is not None:
            protocol.send(messages)

    async def close(self) -> None:
        """Closes all connections and stops reconnecting."""
        if self._handshakes is not None:
            self._handshakes.close()
        for connecting in self._connecting.values():
            connecting.cancel()
        await asyncio.gather(*self._connecting.values(), return_exceptions=True)
        for protocol in list(self._open):
            protocol.close()

    # ------------------------------------------------------------------ as `LinkOwner`

    def why_unproven(self, node: NodeId, certificate: Certificate) -> str | None:
        assert self._tls is not None
        if withdrawn := self._tls.contexts.trust.why_withdrawn(certificate):  # during the handshake
            return f"the certificate of node {node} {withdrawn}: replace it"
        reason = self._admission.why_unproven(node, certificate)
        if reason and not certificate.node_uris and (certificate.names or certificate.addresses):
            self.has_unknown_host.set()
        return reason

    def hello_received(self, protocol: PeerProtocol, theirs: Hello) -> None:
        acknowledged = self._listener.acknowledged_by(theirs.sender)
        self._admission.hello_received(
            protocol, protocol.mine, theirs, monotonic_us(), acknowledged=acknowledged
        )
        self._carry_out_decisions()
        if protocol.peer is not None:
            self._note_hints(theirs, protocol.host)

    def refused(self, protocol: PeerProtocol, error: PeerRefusedError) -> None:
        if error.was_removed:
            self._admission.removal_reported(protocol)
            self._listener.removed()
        if error.is_outdated:
            self._use_store(self._store.mark_outdated)
        if error.has_data and protocol.mine.to is not None:
            self._admission.refused_by_data(protocol.mine.to, monotonic_us())
            self._carry_out_decisions()

    def received(self, sender: NodeId, messages: list[PeerMessage]) -> None:
        if not self._admission.listens_to(sender):
            return
        if messages:
            self._listener.received(sender, messages)
        else:
            self._listener.sign_of_life(sender)

    def receipt_received(self, protocol: PeerProtocol) -> None:
        assert protocol.peer is not None
        if protocol.receipts_are_contact(self._admission.incoming(protocol.peer)):
            self.received(protocol.peer, [])

    def clock_message_received(self, protocol: PeerProtocol, message: ClockMessage) -> None:
        self.on_clock_message(protocol, message)

    def carrying_changed(self, protocol: PeerProtocol) -> None:
        assert protocol.peer is not None
        if self._admission.outgoing(protocol.peer) is protocol:
            self._listener.link_carries(protocol.peer, is_carrying=protocol.is_carrying)

    def link_lost(self, protocol: PeerProtocol) -> None:
        self._open.discard(protocol)
        if protocol.is_carrying:
            protocol.is_carrying = False
            self.carrying_changed(protocol)
        self._admission.link_lost(protocol)
        self._carry_out_decisions()

    def _carry_out_decisions(self) -> None:
        for decision in self._admission.take_decisions():
            match decision:
                case AcceptLink(protocol):
                    protocol.accept()
                case RefuseLink(protocol, refusal):
                    protocol.refuse(refusal)
                case DismissPeer(protocol, reason):
                    protocol.dismiss(reason)
                    loop = asyncio.get_running_loop()
                    loop.call_later(DISMISSAL_S, self._end_dismissal, protocol)
                case CloseLink(protocol):
                    protocol.close()
                case AbortLink(protocol, reason):
                    protocol.abort(reason)
                case RememberPeer(peer, data_id):
                    self._use_store(partial(self._store.remember_peer, peer, data_id))
                    self._listener.peer_identified(peer, data_id)
                case RememberOrigin(origin):
                    self._use_store(partial(self._store.remember_origin, origin))
                case LinkUp(peer, hello):
                    if peer in self._retry_now:  # else `StopConnecting` has come just before
                        self._retry_now[peer].clear()
                    self._listener.link_carries(peer, is_carrying=False)
                    self._listener.link_made(peer)
                    self._listener.peer_announced(hello)
                    self._listener.link_changed(peer, up=True)
                case LinkDown(peer):
                    self._listener.link_changed(peer, up=False)
                case StartConnecting() | RetryNow() | StopConnecting():
                    self._change_connecting(decision)

    def _use_store(self, work: Callable[[], None]) -> None:
        try:
            work()
        except StorageError as error:
            if self._on_failure is None:
                raise
            self._on_failure(error)

    def _change_connecting(self, decision: StartConnecting | RetryNow | StopConnecting) -> None:
        peer = decision.peer
        match decision:
            case StartConnecting():
                self._start_connecting(peer)
            case RetryNow():
                self._retry_now[peer].set()
            case StopConnecting():
                self._connecting.pop(peer).cancel()
                del self._retry_now[peer]
                self._hints.pop(peer, None)
                self._listener.link_failed(peer, "it is not a member", LinkFailure.OTHER)

    def _end_dismissal(self, protocol: PeerProtocol) -> None:
        assert protocol.peer is not None
        self._admission.dismissal_ended(protocol, protocol.peer)
        self._carry_out_decisions()

    # ------------------------------------------------------------------ connecting

    def _note_hints(self, theirs: Hello, source: str) -> None:
        """Keeps the hints about nodes that this node cannot reach yet."""
        for peer, host in ({theirs.sender: source} | theirs.hosts).items():
            if self._admission.outgoing(peer) is not None:
                self._hints.pop(peer, None)
            elif peer in self._connecting and _is_usable_hint(host, source):
                self._hints[peer] = host
        self._hurry_attempts()

    def _hurry_attempts(self) -> None:
        """Shortens the attempts that delay a hint: an abandoned IP address often stays silent."""
        for attempt, peer in self._attempts.items():
            if peer in self._hints and attempt.when() is None:
                attempt.reschedule(asyncio.get_running_loop().time() + HINT_DELAY_S)

    def _start_connecting(self, peer: NodeId) -> None:
        if peer in self._connecting:
            self._connecting[peer].cancel()
        self._retry_now[peer] = asyncio.Event()
        connecting = self._keep_connected(peer, self._retry_now[peer])
        self._connecting[peer] = asyncio.create_task(connecting, name=f"peer-{peer}")
        self._connecting[peer].add_done_callback(report_failure)

    async def _keep_connected(self, peer: NodeId, retry_now: asyncio.Event) -> None:
        backoff = Backoff(
            minimum_us=round(FIRST_BACKOFF_S * 1e6),
            maximum_us=round(LONGEST_BACKOFF_S * 1e6),
            rng=self._rng,
        )
        while True:
            retry_now.clear()
            address = self._admission.next_address(peer)
            if await self._connect(peer, address):
                backoff.reset()
            elif (hint := self._hints.pop(peer, "")) and await self._connect(peer, address, hint):
                self._hints.setdefault(peer, hint)  # DNS may still be out of date
                backoff.reset()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff.next_us() / 1e6):
                    await retry_now.wait()

    async def _connect(self, peer: NodeId, address: str, hint: str = "") -> bool:
        """Opens a link and waits until it has ended; returns whether the peer was accepted."""
        if not address or (hint and is_literal(parse_address(self._connect_address(address)).host)):
            return False
        context = None if self._tls is None else self._tls.to_peers()
        session = None if context is None else TlsSession(context)
        protocol = self._new_protocol(peer, session)
        protocol.follows_hint = bool(hint)
        try:
            await self._open_connection(protocol, peer, address, hint)
        except OSError as error:
            code = LinkFailure.PORT_CLOSED if is_port_closed(error) else LinkFailure.OTHER
            failure = error.strerror or str(error) or "no answer in time"
            if self._admission.incoming(peer) is not None:
                # For example, Debian's /etc/hosts resolves the machine's own name to 127.0.1.1.
                failure += (
                    f", though node {peer} is connected to this node: it listens elsewhere, as its "
                    "log says, or a firewall blocks the connection"
                )
        else:
            try:
                await protocol.closed.wait()
            finally:
                protocol.close()
            code = protocol.failure_code
            failure = protocol.failure or "the connection was lost"
        was_accepted = protocol.peer is not None
        if was_accepted or (not hint and self._admission.attempt_failed(peer)):
            failure = f"{address}: {failure}"
            self._listener.link_failed(peer, failure, code)
        return was_accepted

    async def _open_connection(
        self, protocol: PeerProtocol, peer: NodeId, address: str, hint: str
    ) -> None:
        host, port = parse_address(self._connect_address(address))
        incoming = self._admission.incoming(peer)
        # If DNS has never answered, the incoming connection is the only source of the peer's IP.
        seen_at = "" if incoming is None else incoming.host_of(address)
        found = await find(hint or host, timeout_s=LONGEST_BACKOFF_S, seen_at=seen_at)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + HANDSHAKE_TIMEOUT_S
        async with asyncio.timeout(None) as attempt:
            if not is_literal(host):
                self._attempts[attempt] = peer
                self._hurry_attempts()
            try:
                connected = await connect_to(found, port, deadline_s=deadline_s)
            finally:
                self._attempts.pop(attempt, None)
        await loop.create_connection(lambda: protocol, sock=connected)


def _is_usable_hint(host: str, source: str) -> bool:
    """Whether `host` is an IP address that means the same here as on the machine at `source`.

    A hello from loopback may have come through a tunnel, which a hint must not bypass.
    """
    return is_literal(host) and (
        ipaddress.ip_address(source).is_loopback == ipaddress.ip_address(host).is_loopback
    )
