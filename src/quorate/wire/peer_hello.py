"""The hello that opens a connection between nodes, and the refusal that may answer it.

Nodes of two releases must be able to talk, or to tell each other that they are incompatible. So
`Hello` and `PeerRefusal`, and the frames around them, change only by fields appended at the end,
which older nodes ignore.
"""

from typing import Annotated

import msgspec

from quorate.codec.errors import DecodeError
from quorate.codec.origin import NO_ORIGIN, Origin
from quorate.raft.configuration import MAX_NODE_ID, NodeId
from quorate.wire.announcement import UNANNOUNCED_LEVELS, Levels, MachineVersion

PROTOCOL_VERSION = 2
"""Never changes: the first release refuses any other. Levels and features announce what is new."""

MAX_HELLO_BYTES = 8192
"""The longest body of a `Hello` or `PeerRefusal`, and the most that an unknown peer can send."""

_MAX_REASON_CHARACTERS = MAX_HELLO_BYTES // 4 - 16  # at 4 bytes each, and the array around it

_Sender = Annotated[NodeId, msgspec.Meta(ge=1, le=MAX_NODE_ID)]
_Text = Annotated[str, msgspec.Meta(max_length=256)]


class Hello(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """The first frame in each direction.

    Attributes:
        version: the `PROTOCOL_VERSION` that the sender speaks.
        cluster_id: the sender's cluster. Each text here has up to 256 characters.
        sender: the sender's node id.
        to: the node to which the sender has connected; None from the side that has accepted.
        data_id: the id of the sender's data directory.
        boot: how many times the sender has been started on that directory.
        client_address: where the sender serves clients, `HOST:PORT`.
        peer_address: where the sender listens for other nodes, `HOST:PORT`. They connect there,
            whatever the members' list says.
        member_since: the index of the latest configuration that the sender knows to be committed,
            or of the snapshot that holds it, if the sender is a member in it with this data
            directory; else 0. A removed directory never comes back. So whatever an earlier
            configuration says about this directory is out of date.
        life: a random id for the sender's process.
        has_joined: whether the sender's data directory was made after the cluster began.
        levels: the feature levels that the sender knows; see `announcement`.
        features: the names of the protocol extensions that the sender knows. Messages and fields
            of other extensions must not be sent to it.
        first_term: the sender's term when its process started; None if unknown.
        first_index: the last index of its log then; None if unknown.
        date_ms: its wall clock, in milliseconds since 1970; 0 from an earlier release.
        memory_bytes: the memory that its process may use; 0 if unknown.
        has_data: whether it has an entry or a snapshot; None from an earlier release.
        origin: the origin of its cluster. Without data, the sender may still change it
            (`node.cluster.founding`).
        machine: the class that it replicates; None for any other state machine.
        is_embedded: whether the sender runs inside a program; false from an earlier release.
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
    levels: Levels = UNANNOUNCED_LEVELS
    features: tuple[_Text, ...] = ()
    first_term: int | None = None
    first_index: int | None = None
    date_ms: int = 0
    memory_bytes: Annotated[int, msgspec.Meta(ge=0)] = 0
    has_data: bool | None = None
    origin: Origin = NO_ORIGIN
    machine: MachineVersion | None = None
    is_embedded: bool = False

    @property
    def shows_data(self) -> bool:
        """Whether the sender has data, as far as a hello of any release shows."""
        return bool(self.has_data or self.first_index or self.member_since)


class PeerRefusal(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last frame to a node that is not accepted.

    Attributes:
        reason: what is wrong and what to do, for the log of the refused node.
        was_removed: whether the refused node was removed from the cluster.
        is_outdated: whether its data directory is not the latest of its node, so it must never run
            on that directory again.
        has_data: whether the refusing node has an entry or a snapshot.
        has_lost_data: whether the cluster knows the refused node by another data directory. None
            from an earlier release, which says so only in `reason`.
    """

    reason: str
    was_removed: bool = False
    is_outdated: bool = False
    has_data: bool = False
    has_lost_data: bool | None = None


def reports_lost_data(text: str, node: int) -> bool:
    """Whether a text has the reason with which all releases refuse a member's new directory."""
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
