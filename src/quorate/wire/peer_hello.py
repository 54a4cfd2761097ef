"""The handshake messages between nodes: the opening `Hello`, and `PeerRefusal` to reject it.

Nodes of different releases must be able to talk, or at least to tell each other that they are
incompatible. So the only change allowed to these messages and their frames is to append fields,
which older nodes ignore. The defaults let a node decode any release's hello, if only to reject it.
"""

from typing import Annotated

import msgspec

from quorate.codec.errors import DecodeError
from quorate.codec.origin import NO_ORIGIN, Origin
from quorate.raft.configuration import MAX_NODE_ID, NodeId
from quorate.wire.announcement import RELEASE_PREFIX, Levels, MachineVersion

PROTOCOL_VERSION = 2
"""Never change this: every release rejects other values. Use levels and features instead."""

MAX_HELLO_BYTES = 8192
"""The longest body of a `Hello` or `PeerRefusal`, and the most that an unknown peer can send."""

_MAX_REASON_CHARACTERS = MAX_HELLO_BYTES // 4 - 16  # up to 4 bytes each, plus array overhead

_Sender = Annotated[NodeId, msgspec.Meta(ge=1, le=MAX_NODE_ID)]
_Text = Annotated[str, msgspec.Meta(max_length=256)]


class Hello(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """The first frame in each direction.

    Attributes:
        version: the sender's `PROTOCOL_VERSION`.
        cluster_id: the sender's cluster. Like all strings here, it is limited to 256 characters.
        sender: the sender's node id.
        to: the node that the sender connected to; None if the sender accepted the connection.
        data_id: the id of the sender's data directory.
        boot: how many times the sender has been started on that directory.
        client_address: the `HOST:PORT` on which the sender serves clients.
        peer_address: the `HOST:PORT` on which the sender listens for other nodes. They connect to
            this address even if the member list has another.
        member_since: the index of the latest configuration that the sender knows to be committed,
            or of the snapshot that contains it. 0 if that configuration does not include the sender
            with this data directory. A removed directory is never readmitted, so anything that an
            earlier configuration says about this directory is out of date.
        life: a random id for the sender's process.
        has_joined: whether the sender's data directory was created after the cluster's bootstrap.
        levels: the feature levels that the sender supports; see `announcement`.
        features: the protocol extensions that the sender supports. Messages and fields of other
            extensions must not be sent to it.
        first_term: the sender's term when its process started; None if unknown.
        first_index: the sender's last log index at that time; None if unknown.
        date_ms: the sender's wall clock, in Unix milliseconds; 0 if unknown.
        memory_bytes: the sender's memory limit; 0 if unknown.
        has_data: whether the sender has an entry or a snapshot.
        origin: the origin of the sender's cluster. A sender without data may still change it
            (`cluster.founding`).
        machine: the class that the sender replicates; None for any other state machine.
        is_embedded: whether the sender runs in an application.
        hosts: the IP addresses at which the sender reaches other nodes, and its own unless it
            listens on a wildcard address. They are only hints (`server.peers.links`).
    """

    version: int = PROTOCOL_VERSION
    cluster_id: _Text
    sender: _Sender
    to: NodeId | None
    data_id: _Text
    boot: int
    client_address: _Text
    peer_address: _Text = ""
    member_since: int = 0
    life: _Text = ""
    has_joined: bool = False
    levels: Levels = Levels(1, 1)
    features: tuple[_Text, ...] = ()
    first_term: int | None = None
    first_index: int | None = None
    date_ms: int = 0
    memory_bytes: Annotated[int, msgspec.Meta(ge=0)] = 0
    has_data: bool = False
    origin: Origin = NO_ORIGIN
    machine: MachineVersion | None = None
    is_embedded: bool = False
    hosts: dict[NodeId, _Text] = {}

    @property
    def release(self) -> str:
        """The sender's version; empty if it announces none."""
        names = (name for name in self.features if name.startswith(RELEASE_PREFIX))
        return next(names, "").removeprefix(RELEASE_PREFIX)


class PeerRefusal(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last frame sent to a rejected node.

    Attributes:
        reason: what is wrong and what to do, for the rejected node's log.
        was_removed: whether the rejected node was removed from the cluster.
        is_outdated: whether that node has a newer data directory than the one it is running on. If
            so, it must never run on this directory again.
        has_data: whether the rejecting node has an entry or a snapshot.
        has_lost_data: whether the cluster has recorded another data directory for the rejected
            node. None means false.
    """

    reason: str
    was_removed: bool = False
    is_outdated: bool = False
    has_data: bool = False
    has_lost_data: bool | None = None


def reports_lost_data(text: str, node: int) -> bool:
    """Whether `text` contains the phrase that all releases use to report a member's lost data."""
    return f"node {node} has lost its data" in text


_encoder = msgspec.msgpack.Encoder()
_hello_decoder = msgspec.msgpack.Decoder(Hello)
_refusal_decoder = msgspec.msgpack.Decoder(PeerRefusal)


def encode_hello(hello: Hello) -> bytes:
    """Returns the hello as the body of a frame."""
    return _encoder.encode(hello)


def decode_hello(body: bytes) -> Hello:
    """Decodes a hello; fields that a later release appended are ignored.

    Raises:
        DecodeError: the bytes are not a hello.
    """
    try:
        return _hello_decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise DecodeError(f"not a hello: {error}") from error


def encode_refusal(refusal: PeerRefusal) -> bytes:
    """Returns the refusal as the body of a frame; a long reason is truncated."""
    reason = refusal.reason[:_MAX_REASON_CHARACTERS]
    return _encoder.encode(msgspec.structs.replace(refusal, reason=reason))


def decode_refusal(body: bytes) -> PeerRefusal:
    """Decodes a refusal.

    Raises:
        DecodeError: the bytes are not a refusal.
    """
    try:
        return _refusal_decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise DecodeError(f"not a refusal: {error}") from error
