"""Decides which peers this node talks to, and at which addresses. It does no I/O.

Each pair of nodes has two *links* (connections), one for each direction. A node sends on the link
that it opened and receives on the link that the peer opened. A link starts with a handshake in
which both sides send a *hello*. Each call into this module reports one event, such as a hello, a
lost link or a membership change, and queues decisions. `take_decisions` returns the decisions in
the order in which they must be carried out.

This node connects to all members, and also to every node that has connected to it, because that
node may be in a newer member list. A peer is dialed at the address that it announced, until the
member list changes that address. If the attempt fails, the other known addresses are tried: the one
announced on the peer's current link, and the one that the operator configured. So a node whose
address has changed only has to connect to the others.

`peer_rules.refuse_reason` decides whether a hello is acceptable. With TLS, `why_unproven` runs
first: a hello counts only if the certificate proves the sender's identity. Hellos are also passed
to `Founding`, which handles the bootstrap and chooses the origin that this node announces.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass

import msgspec

from quorate.cluster.founding import Founding
from quorate.cluster.peer_decisions import (
    AbortLink,
    AcceptLink,
    CloseLink,
    Decision,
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
from quorate.cluster.peer_rules import (
    LostDataReason,
    is_outdated,
    member_since,
    refuse_reason,
    was_removed,
)
from quorate.protocol.addresses import parse_address
from quorate.protocol.levels import Since
from quorate.protocol.status import FOUNDED_TWICE
from quorate.raft.configuration import Membership, NodeId
from quorate.raft.ready import Acknowledged
from quorate.wire.announcement import is_too_old
from quorate.wire.peer_certificate import Certificate, why_unproven
from quorate.wire.peer_hello import Hello, PeerRefusal

COPY_CERTAIN_AFTER_US = 10_000_000
"""Two processes with one data directory that overlap for this long are copies, not a restart.

A restart is over sooner: the links of a machine that has failed end within 5 s.
"""

MAX_PENDING_HANDSHAKES = 16
"""The limit on incoming links that have not sent a hello. Beyond it, the oldest is closed.

A node sends its hello as soon as it is connected, so the oldest link is the least likely to be from
a node, and many such connections must not keep nodes out.
"""
MAX_NON_MEMBER_PEERS = 16
"""The limit on accepted nodes that are missing from this node's member list.

Beyond it, the oldest is disconnected and forgotten. A real member that the list does not have yet
reconnects, and soon appears in the list.
"""


@dataclass(slots=True)
class _AcceptedLink:
    hello: Hello
    """The other node's hello."""
    is_dismissed: bool = False
    """Whether one of the two nodes has notified the other of its removal."""


@dataclass(slots=True)
class _SecondProcess:
    """A process that connected while another one was connected as the same node."""

    life: str
    seen_at: int
    is_copy: bool = False


@dataclass(slots=True)
class _KnownPeer[LinkT: Hashable]:
    """What this node knows about one peer."""

    address: str = ""
    """The peer's address, from the member list or from its hello, whichever is newer."""
    hello: Hello | None = None
    """The peer's latest accepted hello."""
    second: _SecondProcess | None = None
    """The process that was last seen running alongside the sender of `hello`."""
    incoming: LinkT | None = None
    """The current link on which the peer sends."""
    outgoing: LinkT | None = None
    """The current link on which this node sends."""
    keeps_connecting: bool = False
    """Whether this node reconnects to the peer whenever there is no outgoing link."""
    attempted_address: str = ""
    """The address of the connection attempt in progress."""
    failed_attempts: int = 0
    """The number of failed attempts since `StartConnecting`."""

    def detect_second_process(
        self, theirs: Hello, links: Mapping[LinkT, _AcceptedLink], now: int
    ) -> bool:
        """Whether the sender runs at the same time as the process last accepted as this peer.

        The sender may be running on a copy of the data directory. It may also be a normal restart,
        if the loss of the earlier process's links has not been noticed yet. After
        `COPY_CERTAIN_AFTER_US` it counts as a copy, even once the earlier process has exited.
        """
        previous = self.hello
        if previous is None or theirs.data_id != previous.data_id or theirs.life == previous.life:
            return False
        second = self.second
        if second is None or second.life != theirs.life:
            second = _SecondProcess(theirs.life, now)
        current = (self.incoming, self.outgoing)
        if any(links[link].hello.life == previous.life for link in current if link is not None):
            self.second = second
            second.is_copy = now - second.seen_at > COPY_CERTAIN_AFTER_US
            return True
        return second.is_copy


class PeerAdmission[LinkT: Hashable]:
    """Decides about all links of one process.

    Args:
        hello: this node's hello; `to` and `member_since` are filled in for each link.
        data_ids: the data directories of other nodes, as they were remembered.
        given_addresses: the peer addresses that the operator configured. They are needed if many
            nodes have moved while all were down, because then none can announce its address.
        founding: chooses this node's origin. Without it, the node announces no origin and no data.
    """

    def __init__(
        self,
        hello: Hello,
        membership: Membership,
        *,
        data_ids: Mapping[NodeId, str],
        given_addresses: Mapping[NodeId, str] | None = None,
        founding: Founding | None = None,
    ) -> None:
        self._founding = founding
        self._hello = (
            hello if founding is None else msgspec.structs.replace(hello, origin=founding.origin)
        )
        self._membership = membership
        self._data_ids = dict(data_ids)
        self._given_addresses = given_addresses or {}
        self._reported_addresses: Mapping[NodeId, str] = {}
        self._reported_index = 0
        self._peers: dict[NodeId, _KnownPeer[LinkT]] = {}
        self._links: dict[LinkT, _AcceptedLink] = {}
        self._pending: dict[LinkT, None] = {}  # incoming, without a hello; the oldest first
        self._decisions: list[Decision[LinkT]] = []

    def take_decisions(self) -> list[Decision[LinkT]]:
        """Returns what to do now, in this order."""
        decisions, self._decisions = self._decisions, []
        return decisions

    def hello_to(self, peer: NodeId | None, *, date_ms: int = 0) -> Hello:
        """Returns this node's hello to a peer; `peer` is None on an incoming link."""
        since = member_since(self._hello.data_id, self._hello.sender, self._membership)
        has_data = self._founding is not None and self._founding.has_data
        return msgspec.structs.replace(
            self._hello, to=peer, member_since=since, date_ms=date_ms, has_data=has_data
        )

    def listens_to(self, peer: NodeId) -> bool:
        """Whether to accept a peer's messages: not while it belongs to another bootstrap."""
        known = self._peers.get(peer)
        if known is None or known.incoming is None or self._founding is None:
            return True
        hello, founding = self._links[known.incoming].hello, self._founding
        return hello.origin.identity == founding.origin.identity or not founding.is_foreign(hello)

    def incoming(self, peer: NodeId) -> LinkT | None:
        """Returns the current link on which a node sends."""
        known = self._peers.get(peer)
        return None if known is None else known.incoming

    def outgoing(self, peer: NodeId) -> LinkT | None:
        """Returns the current link on which this node sends to a peer."""
        known = self._peers.get(peer)
        return None if known is None else known.outgoing

    def link_for_messages(self, peer: NodeId) -> LinkT | None:
        """Returns the outgoing link, unless that node has yet to be admitted (`founding`)."""
        known = self._peers.get(peer)
        if known is None or (link := known.outgoing) is None:
            return None
        hello = self._links[link].hello
        is_founder = self._hello.origin.founders.get(peer) == hello.data_id  # saves a call
        if is_founder or hello.has_data or not self._is_omitted(hello):
            return link
        committed = self._membership.committed
        member = None if committed is None else committed.member(peer)
        return link if member is not None and member.data_id == hello.data_id else None

    def _is_omitted(self, hello: Hello) -> bool:
        """Whether the sender was started as an initial member, but the origin omits it."""
        founders = self._hello.origin.founders
        return (
            bool(founders) and not hello.has_joined and founders.get(hello.sender) != hello.data_id
        )

    # ------------------------------------------------------------------ members

    def start(self, now: int = 0) -> None:
        """Connects to the members."""
        self.review_founding(now)
        self._remember_founders()
        for member in self._membership.configuration.members:
            self._peer(member.id).address = member.peer_address
            self._start_connecting(member.id)

    def members_changed(self, membership: Membership, now: int) -> None:
        """Applies a member list that is new, or is now known to be committed."""
        before = self._membership.configuration
        self._membership = membership
        for member in membership.configuration.members:
            known = before.member(member.id)
            if known is None or member.peer_address != known.peer_address:
                self._peer(member.id).address = member.peer_address
            self._start_connecting(member.id)
        for node in list(self._peers):
            self._stop_connecting_to_non_member(node)
        for peer in self._peers.values():
            if peer.hello is not None:
                self._remember(peer.hello)
        peers = self._peers.values()
        for link in [*(peer.incoming for peer in peers), *(peer.outgoing for peer in peers)]:
            if link is not None:
                self._recheck_link(link, now)

    def memory_changed(self, memory_bytes: int) -> None:
        """Announces this memory size on new links. Only initial members act on it."""
        self._hello = msgspec.structs.replace(self._hello, memory_bytes=memory_bytes)

    def level_raised(self, level: int, now: int) -> None:
        """Disconnects nodes that do not support this level, and rejects them from now on."""
        levels = msgspec.structs.replace(self._hello.levels, lowest=level)
        self._hello = msgspec.structs.replace(self._hello, levels=levels)
        if self._founding is not None:
            self._founding.level_raised(level)
            self._store_origin()  # the links stay: the others compute the same identity
            if level >= Since.CLUSTER_IDENTITY and not self._hello.origin.identity:
                self._decisions += map(CloseLink, self._links)  # new hellos will carry it
        self.members_changed(self._membership, now)

    def _recheck_link(self, link: LinkT, now: int) -> None:
        """Closes the link if its peer would now be rejected."""
        known = self._links[link]
        node = known.hello.sender
        # What that node has acknowledged was compared with its hello when it connected.
        refusal = self._refusal(self.hello_to(None), known.hello, now, acknowledged=None)
        if refusal is None:
            return
        if not refusal.was_removed:
            self._decisions.append(AbortLink(link, refusal.reason))
        elif self._peers[node].incoming == link:
            if not known.is_dismissed:
                known.is_dismissed = True
                self._decisions.append(DismissPeer(link, refusal.reason))
        elif self._is_member(node):
            # It still gets answers on an outgoing link, unless another node has its id now.
            self._decisions.append(AbortLink(link, refusal.reason))

    def dismissal_ended(self, link: LinkT, peer: NodeId) -> None:
        """Ends the links with a node that was dismissed shortly before."""
        known = self._links.get(link)
        if known is None:
            self._stop_connecting_to_non_member(peer)
        else:
            known.is_dismissed = False
            self._decisions.append(CloseLink(link))

    def _is_member(self, node: NodeId) -> bool:
        return self._membership.configuration.member(node) is not None

    def _peer(self, node: NodeId) -> _KnownPeer[LinkT]:
        return self._peers.setdefault(node, _KnownPeer())

    # ------------------------------------------------------------------ bootstrap

    def refused_by_data(self, peer: NodeId, now: int) -> None:
        """Handles the rejection of an outgoing link by a peer that has data."""
        if self._founding is not None:
            self._founding.refused_by_data(peer)
            self.review_founding(now)

    def log_begun(self) -> None:
        """Reconnects to the nodes that have to learn that this one has data now."""
        self._remember_founders()
        for link, known in self._links.items():
            if self._must_learn_of_data(known.hello):
                self._decisions.append(CloseLink(link))

    def _remember_founders(self) -> None:
        """Stores the initial members' data ids, so that a leader can list them without a link."""
        if self._founding is None or self._hello.has_joined:
            return
        for node, data_id in self._founding.final_origin.founders.items():
            if node != self._hello.sender and self._data_ids.get(node) != data_id:
                self._data_ids[node] = data_id
                self._decisions.append(RememberPeer(node, data_id))

    def _must_learn_of_data(self, theirs: Hello) -> bool:
        """Whether a peer would reject us once we have data, or withholds messages until then."""
        return theirs.origin != self._hello.origin or self._is_omitted(self._hello)

    def _note_hello(self, mine: Hello, theirs: Hello, now: int) -> None:
        """Passes a hello to `Founding`, unless the connection reached the wrong node.

        A node that is too old may have data without announcing it, so it counts as silent.
        """
        if is_too_old(theirs.release, own=mine.release):
            return
        is_meant = theirs.to in (None, mine.sender) and mine.to in (None, theirs.sender)
        is_peer = theirs.cluster_id == mine.cluster_id and theirs.sender != mine.sender
        if self._founding is not None and is_meant and is_peer:
            self._founding.hello_received(theirs, now)
            self.review_founding(now)

    def review_founding(self, now: int) -> None:
        """Re-evaluates an empty node's origin."""
        if self._founding is None:
            return
        self._founding.review({known.hello.sender for known in self._links.values()}, now)
        if self._store_origin():
            self._decisions += map(CloseLink, self._links)

    def _store_origin(self) -> bool:
        """Stores and announces the origin from now on; returns whether it has changed."""
        assert self._founding is not None
        origin = self._founding.origin
        if origin == self._hello.origin:
            return False
        self._hello = msgspec.structs.replace(self._hello, origin=origin)
        self._decisions.append(RememberOrigin(origin))
        for node, data_id in origin.founders.items():
            peer = self._peers.get(node)
            if peer is not None and peer.hello is not None and peer.hello.data_id != data_id:
                peer.hello = None  # it came from another bootstrap, so it no longer applies
        return True

    def _is_out_of_date(self, mine: Hello, theirs: Hello) -> bool:
        """Whether this node's hello on a new link would mislead the other node."""
        if self._founding is None:
            return False
        has_got_data = self._founding.has_data and not mine.has_data
        return mine.origin != self._hello.origin or (
            has_got_data and self._must_learn_of_data(theirs)
        )

    # ------------------------------------------------------------------ links

    def incoming_opened(self, link: LinkT) -> None:
        """Handles a link that another node, or any other program, has opened."""
        self._pending[link] = None
        if len(self._pending) > MAX_PENDING_HANDSHAKES:
            oldest = next(iter(self._pending))
            del self._pending[oldest]
            reason = f"{MAX_PENDING_HANDSHAKES} newer connections are also waiting for a handshake"
            self._decisions.append(AbortLink(oldest, reason))

    def hello_received(
        self,
        link: LinkT,
        mine: Hello,
        theirs: Hello,
        now: int,
        *,
        acknowledged: Acknowledged | None,
    ) -> None:
        """Accepts or rejects the peer at the other end of a new link.

        Args:
            mine: this node's hello on the link; `mine.to` is None if the peer opened the link.
            acknowledged: what the peer has acknowledged to this node, if this node leads.
        """
        self._note_hello(mine, theirs, now)
        refusal = self._refusal(self.hello_to(mine.to), theirs, now, acknowledged)
        if refusal is not None:
            if self._founding is not None and FOUNDED_TWICE in refusal.reason:
                self._founding.rival_refused(theirs.sender, now)
            self._decisions.append(RefuseLink(link, refusal))
            return
        if self._founding is not None and mine.to is not None:
            self._founding.accepted_by(theirs)
            self.review_founding(now)
        if self._is_out_of_date(mine, theirs):
            self._decisions.append(CloseLink(link))
            return
        self._links[link] = _AcceptedLink(theirs)
        peer = self._peers.pop(theirs.sender, None) or _KnownPeer()
        self._peers[theirs.sender] = peer  # the latest accepted is the last to be forgotten
        peer.hello = theirs
        if _is_reachable(theirs.peer_address):
            peer.address = theirs.peer_address
        self._remember(theirs)
        self._forget_non_members()
        if mine.to is None:
            self._pending.pop(link, None)
            self._replace_links(link, theirs, peer)
            self._decisions.append(AcceptLink(link))
        else:
            peer.outgoing = link
            peer.attempted_address = ""
            self._decisions += [AcceptLink(link), LinkUp(theirs.sender, theirs)]

    def _replace_links(self, link: LinkT, theirs: Hello, peer: _KnownPeer[LinkT]) -> None:
        """Makes an incoming link the current one, and connects to that node if necessary."""
        node = theirs.sender
        if peer.incoming is not None:
            self._decisions.append(CloseLink(peer.incoming))
        peer.incoming = link
        if peer.outgoing is not None:
            former = self._links[peer.outgoing].hello
            if (former.data_id, former.life) != (theirs.data_id, theirs.life):
                # The machine of the earlier process may be gone, and the link with it.
                reason = f"node {node} has restarted"
                self._decisions.append(AbortLink(peer.outgoing, reason))
        if peer.attempted_address not in ("", peer.address):
            peer.keeps_connecting = False  # the attempt goes to an address that is out of date
        if not peer.keeps_connecting:
            self._start_connecting(node)
        elif peer.outgoing is None:
            self._decisions.append(RetryNow(node))

    def removal_reported(self, link: LinkT) -> None:
        """Handles a peer's notice that this node was removed from the cluster.

        Answers may still come on the link that the other node opened. So closing this link does not
        cause a `LinkDown`.
        """
        known = self._links.get(link)
        if known is not None and self.outgoing(known.hello.sender) == link:
            known.is_dismissed = True

    def link_lost(self, link: LinkT) -> None:
        """Handles the end of a link."""
        self._pending.pop(link, None)
        lost = self._links.pop(link, None)
        peer = None if lost is None else self._peers.get(lost.hello.sender)
        if lost is None or peer is None:
            return
        node = lost.hello.sender
        if peer.outgoing == link:
            peer.outgoing = None
            if not lost.is_dismissed:
                self._decisions.append(LinkDown(node))
        elif peer.incoming == link:
            peer.incoming = None
            self._decisions.append(LinkDown(node))
            if not lost.is_dismissed:
                self._stop_connecting_to_non_member(node)

    # ------------------------------------------------------------------ connecting

    def next_address(self, peer: NodeId) -> str:
        """Chooses the address for the next attempt to connect; empty if none is known."""
        known = self._peers[peer]
        addresses = self._addresses(peer)
        choice = known.failed_attempts % max(1, len(addresses))
        known.attempted_address = addresses[choice] if addresses else ""
        return known.attempted_address

    def attempt_failed(self, peer: NodeId) -> bool:
        """Counts a failed attempt to connect; returns whether it went to the likeliest address."""
        known = self._peers[peer]
        address, known.attempted_address = known.attempted_address, ""
        known.failed_attempts += 1
        return [address] == self._addresses(peer)[:1]

    def _addresses(self, node: NodeId) -> list[str]:
        """Returns where a node may listen, the likeliest address first."""
        peer, given = self._peers[node], self._given_addresses.get(node, "")
        announced = "" if peer.incoming is None else self._links[peer.incoming].hello.peer_address
        addresses = (peer.address, announced if _is_reachable(announced) else "", given)
        return [address for address in dict.fromkeys(addresses) if address]

    def _start_connecting(self, node: NodeId) -> None:
        peer = self._peers[node]
        has_address = bool(peer.address) or self._is_member(node)
        if node != self._hello.sender and not peer.keeps_connecting and has_address:
            peer.keeps_connecting = True
            peer.attempted_address, peer.failed_attempts = "", 0
            self._decisions.append(StartConnecting(node))

    def _stop_connecting_to_non_member(self, node: NodeId) -> None:
        """Stops connecting to a node that is not a member and has no incoming link."""
        peer = self._peers.get(node)
        if peer is None or peer.incoming is not None or self._is_member(node):
            return
        if peer.keeps_connecting:
            peer.keeps_connecting = False
            peer.attempted_address = peer.address = ""
            self._decisions.append(StopConnecting(node))
        if peer.hello is None:
            del self._peers[node]

    # ------------------------------------------------------------------ identities

    def members_reported(self, addresses: Mapping[NodeId, str], index: int) -> None:
        """Records the peer addresses in a trusted node's list, and the index of that list."""
        if index >= self._reported_index:
            self._reported_addresses, self._reported_index = addresses, index

    def why_unproven(self, node: NodeId, certificate: Certificate) -> str | None:
        """Returns why a certificate does not prove a node's identity; None if it does."""
        member = self._membership.configuration.member(node)
        is_report_current = self._reported_index >= self._membership.index
        addresses = (
            "" if member is None else member.peer_address,
            self._given_addresses.get(node, ""),
            self._reported_addresses.get(node, "") if is_report_current else "",
        )
        hosts = {parse_address(address).host for address in addresses if _is_reachable(address)}
        return why_unproven(certificate, self._hello.cluster_id, node, sorted(hosts))

    def _refusal(
        self, mine: Hello, theirs: Hello, now: int, acknowledged: Acknowledged | None
    ) -> PeerRefusal | None:
        peer = self._peers.get(theirs.sender)
        previous = None if peer is None else peer.hello
        remembered = mine.origin.founders.get(theirs.sender) or self._data_ids.get(theirs.sender)
        reason = refuse_reason(
            mine,
            theirs,
            membership=self._membership,
            remembered_data_id=remembered,
            previous=previous,
            is_second=peer is not None and peer.detect_second_process(theirs, self._links, now),
            acknowledged=acknowledged,
        )
        if reason is None:
            return None
        return PeerRefusal(
            str(reason),
            # `quorate recover` makes a new cluster. It has not removed the old cluster's members.
            was_removed=theirs.cluster_id == self._hello.cluster_id
            and was_removed(theirs, self._membership),
            is_outdated=is_outdated(theirs, previous, acknowledged),
            has_data=mine.has_data,
            has_lost_data=isinstance(reason, LostDataReason),
        )

    def _remember(self, theirs: Hello) -> None:
        """Queues the data directory of an initial member to be stored.

        A member that joined later is known only through the member list. It may reuse the id of an
        initial member, and must not be mistaken for that member.
        """
        node, data_id = theirs.sender, theirs.data_id
        if theirs.has_joined or not self._is_member(node) or self._data_ids.get(node) == data_id:
            return
        self._data_ids[node] = data_id
        self._decisions.append(RememberPeer(node, data_id))

    def _forget_non_members(self) -> None:
        """Enforces `MAX_NON_MEMBER_PEERS`, because any process can claim to be a node."""
        accepted = [
            node
            for node, peer in self._peers.items()
            if peer.hello is not None and not self._is_member(node)
        ]
        for node in accepted[:-MAX_NON_MEMBER_PEERS]:
            peer = self._peers.pop(node)
            if peer.keeps_connecting:
                self._decisions.append(StopConnecting(node))
            reason = f"{MAX_NON_MEMBER_PEERS} newer connections are also from non-members"
            for link in (peer.incoming, peer.outgoing):
                if link is not None:
                    self._decisions += [AbortLink(link, reason), LinkDown(node)]


def _is_reachable(text: str) -> bool:
    """Whether another node can connect to an announced address.

    A wildcard address such as 0.0.0.0 is not reachable: a node that connected to it would reach
    itself.
    """
    try:
        return not parse_address(text).is_wildcard
    except ValueError:
        return False
