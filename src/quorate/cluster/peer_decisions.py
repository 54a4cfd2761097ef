"""The actions that `PeerAdmission` tells the driver to take on peer links, in order."""

from collections.abc import Hashable

import msgspec

from quorate.codec.origin import Origin
from quorate.raft.configuration import NodeId
from quorate.wire.peer_hello import Hello, PeerRefusal


class AcceptLink[LinkT: Hashable](msgspec.Struct, frozen=True):
    """Let messages pass; on an incoming link, send this node's hello first."""

    link: LinkT


class RefuseLink[LinkT: Hashable](msgspec.Struct, frozen=True):
    """Send the refusal, then close the link."""

    link: LinkT
    refusal: PeerRefusal


class DismissPeer[LinkT: Hashable](msgspec.Struct, frozen=True):
    """Notify a previously accepted node that it has been removed from the cluster.

    It still gets answers to the messages that it has sent: call `dismissal_ended` after a short
    delay.
    """

    link: LinkT
    reason: str


class CloseLink[LinkT: Hashable](msgspec.Struct, frozen=True):
    """Close a link that another one replaces."""

    link: LinkT


class AbortLink[LinkT: Hashable](msgspec.Struct, frozen=True):
    """Close a link immediately, discard unsent data, and log the reason."""

    link: LinkT
    reason: str


class RememberPeer(msgspec.Struct, frozen=True):
    """Store durably which data directory a member has, and notify the local node."""

    peer: NodeId
    data_id: str


class RememberOrigin(msgspec.Struct, frozen=True):
    """Store durably which bootstrap this node belongs to, before anything else is sent."""

    origin: Origin


class StartConnecting(msgspec.Struct, frozen=True):
    """Connect to a node now, and again whenever that fails or the link is lost.

    An attempt that is under way is abandoned: it goes to an address that is out of date.
    """

    peer: NodeId


class RetryNow(msgspec.Struct, frozen=True):
    """Skip the delay before the next attempt: the peer has just shown that it is running."""

    peer: NodeId


class StopConnecting(msgspec.Struct, frozen=True):
    """End the outgoing link to a node that is not a member, or the attempts to open one."""

    peer: NodeId


class LinkUp(msgspec.Struct, frozen=True):
    """Notify the local node that messages now reach a peer, which has sent this hello."""

    peer: NodeId
    hello: Hello


class LinkDown(msgspec.Struct, frozen=True):
    """Notify the local node that a link in either direction was lost."""

    peer: NodeId


type Decision[LinkT: Hashable] = (
    AcceptLink[LinkT]
    | RefuseLink[LinkT]
    | DismissPeer[LinkT]
    | CloseLink[LinkT]
    | AbortLink[LinkT]
    | RememberPeer
    | RememberOrigin
    | StartConnecting
    | RetryNow
    | StopConnecting
    | LinkUp
    | LinkDown
)
