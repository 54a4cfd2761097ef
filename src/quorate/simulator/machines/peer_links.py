"""Connections with handshakes between simulated servers, for runs with membership changes.

As in production, `cluster.peer_admission` decides which peers a server accepts and
connects to. This module only provides the transport. Hellos, rejections and messages go
through the simulated network, which may lose, delay or duplicate them.

A link lasts until either end closes it, which drops the messages in flight. So a restarted process
never receives messages that were sent to its predecessor.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Protocol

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
from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.raft.messages import PeerMessage
from quorate.simulator.machines.network import Network
from quorate.simulator.machines.process import Process
from quorate.simulator.machines.scheduler import ServerClock
from quorate.storage.store import Store
from quorate.wire.peer_hello import (
    Hello,
    PeerRefusal,
    decode_hello,
    decode_refusal,
    encode_hello,
    encode_refusal,
)

_DISMISSAL_US = 1_000_000
"""The same duration as `server.peers.links.DISMISSAL_S`."""
_REVIEW_EVERY_US = 250_000
"""The same interval as in `server.life.founding.attend_founding`."""


class LinksOwner(Protocol):
    """The interface that `SimulatedLinks` needs from its server."""

    clock: ServerClock
    happened: Counter[str]

    def received(self, sender: NodeId, message: PeerMessage) -> None:
        """Handles a message from another server."""

    def link_changed(self, peer: NodeId, *, up: bool) -> None:
        """Handles a link that was made or was lost, in either direction."""

    def feed(self, action: Callable[[Node], None]) -> None:
        """Runs an action on the node, and schedules a turn."""


class _SimulatedLink:
    """One connection, opened by one process to another."""

    def __init__(self, caller: SimulatedLinks, called: SimulatedLinks, hello: Hello) -> None:
        self.hello = hello
        """The caller's hello, as it was sent."""
        self.caller = caller
        self.called = called
        self.is_judged = False
        """Whether the called process has received the hello."""
        self.is_over = False
        """Whether the link is closed. The two processes may not have noticed yet."""

    def other_end(self, end: SimulatedLinks) -> SimulatedLinks:
        return self.called if end is self.caller else self.caller

    def close(self) -> None:
        """Closes the link. Each running process notices after a delay."""
        if not self.is_over:
            self.is_over = True
            self.caller.network.connection_lost(self.caller.me, self.called.me)
            for end in (self.caller, self.called):
                end.do_after(end.network.latency(), partial(end.link_lost, self))


class SimulatedLinks:
    """The peer links of one server process.

    Args:
        hello: the server's hello. `to` and `member_since` are filled in for each link.
        draw_pause: returns a random delay before the next connection attempt, in virtual
            microseconds.
        peer: returns the links of another server's current process, or None if it is down.
    """

    def __init__(
        self,
        hello: Hello,
        node: Node,
        *,
        owner: LinksOwner,
        store: Store,
        network: Network,
        draw_pause: Callable[[], int],
        peer: Callable[[NodeId], SimulatedLinks | None],
        process: Process,
        schedule_turn: Callable[[], None],
    ) -> None:
        membership, founding = node.raft.membership, node.founding
        self.me = hello.sender
        self._node = node
        self.network = network
        self._level = 1
        self._admission = PeerAdmission[_SimulatedLink](
            hello, membership, data_ids=store.identity.peer_data_ids, founding=founding
        )
        self._founding = founding
        self._is_log_empty = not founding.has_data
        self._membership = membership
        self._owner = owner
        self._store = store
        self._draw_pause = draw_pause
        self._peer = peer
        self._process = process
        self._schedule_turn = schedule_turn
        self._links: dict[_SimulatedLink, None] = {}  # kept until this process notices the close
        self._attempts: dict[NodeId, _SimulatedLink] = {}
        self._timers: dict[NodeId, int] = {}  # the latest reconnect timer for each peer
        self._timers_set = 0

    def start(self) -> None:
        """Connects to the members."""
        self._admission.start(self._owner.clock.now)
        self._do(self._review_founding)

    def _review_founding(self) -> None:
        self._admission.review_founding(self._owner.clock.now)
        self._carry_out_decisions()
        if not self._founding.has_data:
            self.do_after(_REVIEW_EVERY_US, self._review_founding)

    def listens_to(self, peer: NodeId) -> bool:
        return self._admission.listens_to(peer)

    def end(self) -> None:
        """Closes all links, because the process has stopped."""
        for link in self._links:
            link.close()

    def send(self, to: NodeId, message: PeerMessage) -> None:
        """Sends a message, or drops it if there is no link."""
        link = self._admission.link_for_messages(to)
        if link is not None and not link.is_over:
            deliver = partial(link.called.message_arrived, link)
            self.network.send(self.me, to, message, lambda _sender, copy: deliver(copy))

    def turn_ended(self) -> None:
        """Tells `PeerAdmission` about a change of members or feature level, or the first entry."""
        membership, level = self._node.raft.membership, self._node.level.present
        if membership != self._membership:
            self._membership = membership
            self._admission.members_changed(membership, self._owner.clock.now)
        if self._is_log_empty and self._founding.has_data:
            self._is_log_empty = False
            self._admission.log_begun()
        if level != self._level:
            self._level = level
            self._admission.level_raised(level, self._owner.clock.now)
        self._carry_out_decisions()

    def break_with(self, peer: NodeId) -> None:
        for link in (self._admission.outgoing(peer), self._admission.incoming(peer)):
            if link is not None:
                link.close()

    def _carry_out_decisions(self) -> None:  # noqa: PLR0912 - one for each decision
        for decision in self._admission.take_decisions():
            match decision:
                case AcceptLink(link):
                    self._accept(link)
                case RefuseLink(link, refusal):
                    self._owner.happened["servers refused"] += 1
                    self._send_refusal(link, refusal)
                    link.close()
                case DismissPeer(link, reason):
                    self._owner.happened["servers told that they were removed"] += 1
                    self._send_refusal(link, PeerRefusal(reason, was_removed=True))
                    self.do_after(_DISMISSAL_US, partial(self._end_dismissal, link))
                case CloseLink(link) | AbortLink(link):
                    link.close()
                case RememberPeer(peer, data_id):
                    self._store.remember_peer(peer, data_id)
                    self._owner.feed(partial(_identified, peer, data_id))
                case RememberOrigin(origin):
                    self._store.remember_origin(origin)
                case StartConnecting(peer):
                    self._connect(peer)
                case RetryNow(peer):
                    if peer not in self._attempts:
                        self._connect(peer)
                case StopConnecting(peer):
                    self._stop_connecting(peer)
                case LinkUp(peer, hello):
                    self._owner.feed(partial(self._announced, hello))
                    self._owner.link_changed(peer, up=True)
                case LinkDown(peer):
                    self._owner.link_changed(peer, up=False)

    def _announced(self, hello: Hello, node: Node) -> None:
        node.peer_announced(hello, self._owner.clock.unix_ms, self._owner.clock.now)

    def _end_dismissal(self, link: _SimulatedLink) -> None:
        self._admission.dismissal_ended(link, link.caller.me)
        self._carry_out_decisions()

    def _send_refusal(self, link: _SimulatedLink, refusal: PeerRefusal) -> None:
        end, data = link.other_end(self), encode_refusal(refusal)
        deliver = partial(end.refusal_arrived, link, data)
        self.network.carry(self.me, end.me, data, deliver, is_reply=end is link.caller)

    # ------------------------------------------------------------------ connecting

    def _connect(self, peer: NodeId) -> None:
        """Tries to open a link, and retries after a pause unless the link is up by then."""
        self._abandon_attempt(peer)
        self._connect_later(peer)
        self._admission.next_address(peer)  # the simulator finds servers by id, not by address
        called = self._peer(peer)
        if called is None:
            return
        hello = self._admission.hello_to(peer, date_ms=self._owner.clock.unix_ms)
        link = self._attempts[peer] = _SimulatedLink(self, called, hello)
        self._links[link] = None
        mine = encode_hello(hello)
        self.network.carry(self.me, peer, mine, partial(called.hello_arrived, link, mine))

    def _abandon_attempt(self, peer: NodeId) -> None:
        attempt = self._attempts.pop(peer, None)
        if attempt is not None:
            attempt.close()
            self._admission.attempt_failed(peer)

    def _connect_later(self, peer: NodeId) -> None:
        self._timers_set += 1
        self._timers[peer] = self._timers_set
        self.do_after(self._draw_pause(), partial(self._end_pause, peer, self._timers_set))

    def _end_pause(self, peer: NodeId, timer: int) -> None:
        if self._timers.get(peer) == timer and self._admission.outgoing(peer) is None:
            self._connect(peer)

    def _stop_connecting(self, peer: NodeId) -> None:
        del self._timers[peer]
        for link in (self._attempts.pop(peer, None), self._admission.outgoing(peer)):
            if link is not None:
                link.close()

    def _accept(self, link: _SimulatedLink) -> None:
        if link.caller is self:
            del self._attempts[link.called.me]
            return
        mine = encode_hello(self._admission.hello_to(None, date_ms=self._owner.clock.unix_ms))
        deliver = partial(link.caller.hello_arrived, link, mine)
        self.network.carry(self.me, link.caller.me, mine, deliver, is_reply=True)

    # ------------------------------------------------------------------ what arrives

    def hello_arrived(self, link: _SimulatedLink, theirs: bytes) -> None:
        self._do(partial(self._take_hello, link, decode_hello(theirs)))

    def _take_hello(self, link: _SimulatedLink, theirs: Hello) -> None:
        is_caller = link.caller is self
        if is_caller:
            is_awaited = self._attempts.get(link.called.me) is link
        else:
            is_awaited, link.is_judged = not link.is_judged, True
        if link.is_over or not is_awaited:
            return
        if not is_caller:
            self._links[link] = None
            self._admission.incoming_opened(link)
        self._admission.hello_received(
            link,
            link.hello if is_caller else self._admission.hello_to(None),
            theirs,
            self._owner.clock.now,
            acknowledged=self._node.raft.acknowledged_by(theirs.sender),
        )
        self._carry_out_decisions()

    def refusal_arrived(self, link: _SimulatedLink, refusal: bytes) -> None:
        """Handles a rejection from the peer, which may have accepted this server earlier."""
        self._do(partial(self._take_refusal, link, decode_refusal(refusal)))

    def _take_refusal(self, link: _SimulatedLink, refusal: PeerRefusal) -> None:
        if refusal.was_removed:
            self._admission.removal_reported(link)
            self._owner.feed(lambda node: node.removed())
        link.close()
        if refusal.is_outdated:
            self._store.mark_outdated()
        if refusal.has_data and link.caller is self:
            self._admission.refused_by_data(link.called.me, self._owner.clock.now)
            self._carry_out_decisions()

    def message_arrived(self, link: _SimulatedLink, message: PeerMessage) -> None:
        self._do(partial(self._take_message, link, message))

    def _take_message(self, link: _SimulatedLink, message: PeerMessage) -> None:
        sender = link.caller.me
        if not link.is_over and self._admission.incoming(sender) is link:
            self._owner.received(sender, message)

    def link_lost(self, link: _SimulatedLink) -> None:
        self._links.pop(link, None)
        peer = link.called.me
        if self._attempts.get(peer) is link:
            self._abandon_attempt(peer)
        was_outgoing = self._admission.outgoing(peer) is link
        self._admission.link_lost(link)
        self._carry_out_decisions()
        if was_outgoing and peer in self._timers:
            self._connect_later(peer)

    # ------------------------------------------------------------------ in this process

    def _perform(self, action: Callable[[], None]) -> None:
        action()
        self._schedule_turn()

    def _do(self, action: Callable[[], None]) -> None:
        self._process.do(partial(self._perform, action))

    def do_after(self, delay: int, action: Callable[[], None]) -> None:
        """Runs an action after a delay, if this process still runs then."""
        self._process.after(delay, partial(self._perform, action))


def _identified(peer: NodeId, data_id: str, node: Node) -> None:
    node.members.identified(peer, data_id)
