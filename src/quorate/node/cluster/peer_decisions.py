"""What `PeerAdmission` decides about links with other servers, to be carried out in order."""

from collections.abc import Hashable
from typing import Generic, TypeAlias, TypeVar

import msgspec

from quorate.codec.origin import Origin
from quorate.raft.configuration import NodeId
from quorate.wire.peer_hello import Hello, PeerRefusal

LinkT = TypeVar("LinkT", bound=Hashable)
"""What names a link: any object that its owner finds it by."""


class AcceptLink(msgspec.Struct, Generic[LinkT], frozen=True):
    """Let messages pass; on an incoming link, send this server's hello first."""

    link: LinkT


class RefuseLink(msgspec.Struct, Generic[LinkT], frozen=True):
    """Send the refusal, then close the link."""

    link: LinkT
    refusal: PeerRefusal


class DismissPeer(msgspec.Struct, Generic[LinkT], frozen=True):
    """Tell a server that was accepted before that it has been removed from the cluster.

    It gets answers to what it had sent until then: call `dismissal_ended` after a moment.
    """

    link: LinkT
    reason: str


class CloseLink(msgspec.Struct, Generic[LinkT], frozen=True):
    """Close a link that another one replaces."""

    link: LinkT


class AbortLink(msgspec.Struct, Generic[LinkT], frozen=True):
    """End a link at once, whatever is unsent, and log the reason."""

    link: LinkT
    reason: str


class RememberPeer(msgspec.Struct, frozen=True):
    """Store durably which data directory a member has, and tell the node."""

    peer: NodeId
    data_id: str


class RememberOrigin(msgspec.Struct, frozen=True):
    """Store durably which founding this server belongs to, before anything else is sent."""

    origin: Origin


class StartConnecting(msgspec.Struct, frozen=True):
    """Connect to a server now, and again whenever that fails or the link is lost.

    An attempt that is under way is abandoned: it goes to an address that is out of date.
    """

    peer: NodeId


class RetryNow(msgspec.Struct, frozen=True):
    """Don't wait before the next attempt: the server has just shown that it runs."""

    peer: NodeId


class StopConnecting(msgspec.Struct, frozen=True):
    """End the outgoing link to a server that is no member, or the attempts to open one."""

    peer: NodeId


class LinkUp(msgspec.Struct, frozen=True):
    """Tell the node that messages reach a server.

    Attributes:
        peer: the server.
        hello: what it has said of itself.
    """

    peer: NodeId
    hello: Hello


class LinkDown(msgspec.Struct, frozen=True):
    """Tell the node that a link of either direction was lost."""

    peer: NodeId


Decision: TypeAlias = (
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
