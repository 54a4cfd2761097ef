"""The hello that opens a connection between nodes, and the rules for refusing a peer.

Nodes of two releases must be able to talk, or to tell each other that they are incompatible. So
`Hello` and `PeerRefusal`, and the frames around them, change only by fields appended at the end,
which older nodes ignore.
"""

from typing import Annotated

import msgspec

from quorate.codec.errors import DecodeError
from quorate.codec.origin import NO_ORIGIN, Origin
from quorate.protocol.levels import Since
from quorate.raft.configuration import MAX_NODE_ID, Membership, NodeId
from quorate.raft.ready import Acknowledged
from quorate.wire.announcement import UNANNOUNCED_LEVELS, Levels, MachineVersion, describe_rules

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
    """

    reason: str
    was_removed: bool = False
    is_outdated: bool = False
    has_data: bool = False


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


def was_removed(theirs: Hello, membership: Membership) -> bool:
    """Whether the removal of the sender's data directory is committed."""
    committed = membership.committed
    return committed is not None and theirs.data_id in committed.removed


def is_outdated(theirs: Hello, previous: Hello | None, acknowledged: Acknowledged | None) -> bool:
    """Whether the sender runs on an older copy of its node's data, such as a backup.

    Such a process may have forgotten votes and acknowledged entries, so Raft is not safe with it.
    There are two signs of an old copy:

    - The directory counts its starts. A process that starts later on the same data has a greater
      number.
    - A copy that was made while the node ran has a greater number too. But it lacks entries that
      the node has acknowledged to the leader in the current term. Entries acknowledged to an
      earlier leader are on a majority without this node, once the present leader has committed an
      entry while the node was down.

    Args:
        theirs: the peer's hello.
        previous: the last hello of its node that this process has accepted, if any.
        acknowledged: what the peer's node has acknowledged to this node, if this node leads.
    """
    if previous is None or previous.data_id != theirs.data_id or previous.life == theirs.life:
        return False
    if theirs.boot <= previous.boot:
        return True
    if acknowledged is None or theirs.first_term is None or theirs.first_index is None:
        return False
    return (theirs.first_term, theirs.first_index) < (acknowledged.term, acknowledged.index)


def reports_lost_data(text: str, node: int) -> bool:
    """Whether a text has the reason with which all releases refuse a member's new directory."""
    return f"node {node} has lost its data" in text


def member_since(data_id: str, node: NodeId, membership: Membership) -> int:
    """Returns a node's `Hello.member_since`."""
    # Only a committed membership holds in later configurations too, until the member is removed.
    me = None if membership.committed is None else membership.committed.member(node)
    return membership.committed_index if me is not None and me.data_id == data_id else 0


def _is_of_other_founding(
    mine: Hello, theirs: Hello, membership: Membership, remembered_data_id: str | None
) -> bool:
    """Whether two nodes have the data of two clusters that were founded under one id."""
    origin = mine.origin
    if not (mine.has_data and theirs.shows_data and origin.identity):
        return False
    if theirs.origin.identity:
        return theirs.origin.identity != origin.identity
    # Data without an identity predates a cluster that was founded with one, unless a node of an
    # earlier release received the data in that cluster. Such nodes may join a cluster made from old
    # data.
    if not origin.founders or (origin.predecessors and mine.levels.lowest < Since.CLUSTER_IDENTITY):
        return False
    member = membership.configuration.member(theirs.sender)
    known = (remembered_data_id, None if member is None else member.data_id)
    return theirs.data_id not in known and not was_removed(theirs, membership)


def refuse_reason(
    mine: Hello,
    theirs: Hello,
    *,
    membership: Membership,
    remembered_data_id: str | None,
    previous: Hello | None,
    is_second: bool,
    acknowledged: Acknowledged | None = None,
) -> str | None:
    """Returns why this node refuses a peer; None if it accepts the peer.

    The text is for the operators of both nodes: it goes into this node's log and, as a
    `PeerRefusal`, into the other one's.

    A non-member is accepted, because this node's list of members may be old. A peer is refused if
    its data directory was removed from the cluster. It is also refused if its directory differs
    from the member's, because it has then lost its data and its votes. A member that the cluster
    was started with may have no data id in the list yet; a node that joined later is not that
    member. But if the peer knows a later committed configuration in which it is a member with its
    directory, then this node's list is out of date, and the peer is accepted.

    Args:
        mine: this node's hello on the connection.
        theirs: the other side's hello.
        membership: the members as this node knows them.
        remembered_data_id: the data directory that this node remembers of `theirs.sender`, if the
            cluster was started with that node.
        previous: the last hello of `theirs.sender` that this process has accepted, if any.
        is_second: whether the process that sent `theirs` was seen running at the same time as the
            one that sent `previous`.
        acknowledged: what `theirs.sender` has acknowledged to this node, if this node leads.
    """
    me, they = mine.sender, theirs.sender
    if theirs.version != mine.version:
        return (
            f"node {they} speaks version {theirs.version} of the protocol between servers and "
            f"node {me} version {mine.version}: run the same release of quorate on both"
        )
    if theirs.cluster_id != mine.cluster_id:
        return (
            f"node {they} belongs to cluster {theirs.cluster_id!r} and node {me} to cluster "
            f"{mine.cluster_id!r}: check the members' peer addresses and data directories"
        )
    rules_reason = _machine_reason(mine, theirs) or _level_reason(mine, theirs)
    if rules_reason is not None:
        return rules_reason
    address_reason = _address_reason(mine, theirs)
    if address_reason is not None:
        return address_reason
    if _is_of_other_founding(mine, theirs, membership, remembered_data_id):
        return _founding_reason(mine, theirs)
    copy_reason = _copy_reason(theirs, previous, acknowledged, is_second=is_second)
    if copy_reason is not None:
        return copy_reason
    if (
        previous is not None
        and previous.data_id != theirs.data_id
        and previous.member_since > max(theirs.member_since, membership.committed_index)
    ):
        # Otherwise the two would end each other's connections for ever.
        return f"node {they} was replaced, and another one has its number by now: stop it"
    if theirs.member_since > membership.committed_index:
        # Configurations here that are not committed don't count. They follow one that is out of
        # date, so they will never be committed.
        return None
    if was_removed(theirs, membership):
        return (
            f"node {they} was removed from the cluster: stop it. To have it back, start it on an "
            f"empty data directory {_way_back(mine, 'add')}"
        )
    member = membership.configuration.member(they)
    if member is not None and not member.data_id and theirs.has_joined:
        return (
            f"node {they} has lost its data: the cluster was started with it, but its data "
            f"directory is a new one. Start it on the old one; if that is lost, "
            f"`quorate member rejoin` it"
        )
    known_data_id = None if member is None else member.data_id or remembered_data_id
    if known_data_id not in (None, theirs.data_id):
        return (
            f"node {they} has lost its data: its data directory is {theirs.data_id!r}, but the "
            f"cluster knows it by {known_data_id!r}. Start it on that directory; if it is lost, "
            f"start it on an empty one {_way_back(mine, 'rejoin')}"
        )
    return None


def _way_back(hello: Hello, command: str, nodes: str = "it") -> str:
    """Continues the advice to start a node on an empty directory."""
    if hello.is_embedded:
        return "with admin=, which every node needs for that"
    return f"with `quorate serve --join`, and `quorate member {command}` {nodes}"


def _address_reason(mine: Hello, theirs: Hello) -> str | None:
    """Returns the reason for refusing a connection that has reached the wrong node."""
    me, they = mine.sender, theirs.sender
    if they == me:
        return (
            f"the servers at both ends say that they are node {me}: give each server an id of "
            "its own, and check that no member's peer address leads back to the node itself"
        )
    if theirs.to not in (None, me):
        return (
            f"node {they} means to reach node {theirs.to}, but reached node {me}: "
            "check the members' peer addresses"
        )
    if mine.to not in (None, they):
        return (
            f"node {me} means to reach node {mine.to}, but reached node {they}: "
            "check the members' peer addresses"
        )
    return None


def _founding_reason(mine: Hello, theirs: Hello) -> str:
    first, second = (
        f"node {hello.sender} has the data of identity {hello.origin.identity or '(none)'}"
        for hello in sorted((mine, theirs), key=lambda hello: hello.sender)
    )
    return (
        f"cluster {mine.cluster_id!r} was founded twice: {first}, and {second}. Decide which data "
        "to keep. If those of the nodes that serve, stop the others, "
        f"start them on empty directories {_way_back(mine, 'rejoin', 'them')}. If not, stop "
        "all nodes, and `quorate recover` a node with the right data"
    )


def _machine_reason(mine: Hello, theirs: Hello) -> str | None:
    """Returns the reason for refusing a peer with another class.

    Versions do not count here. Each node checks its own against the log, which tells it exactly
    what is wrong.
    """
    for program, other in ((mine, theirs), (theirs, mine)):
        # An embedded node of an earlier release has no port for clients.
        if program.is_embedded and not other.is_embedded and other.client_address:
            return (
                f"node {program.sender} is embedded in a program, and node {other.sender} is a "
                "key/value server: check the members' addresses"
            )
    my_class, their_class = (
        "no `Replicated` class" if hello.machine is None else f"the class {hello.machine.name}"
        for hello in (mine, theirs)
    )
    if my_class == their_class:
        return None
    return (
        f"node {theirs.sender} replicates {their_class} and node {mine.sender} {my_class}: run "
        "the same program on both, and check the members' addresses"
    )


def _level_reason(mine: Hello, theirs: Hello) -> str | None:
    """Returns the reason for refusing a peer that shares no feature level with this node."""
    other, raised = sorted((mine, theirs), key=lambda hello: (hello.levels.lowest, hello.sender))
    level = raised.levels.lowest
    if level <= mine.levels.latest_shared(theirs.levels):
        return None
    if other.levels.highest < level:
        return (
            f"node {other.sender} knows {other.levels} and node {raised.sender} {raised.levels}, "
            f"so they cannot keep equal data: install a release of quorate on node {other.sender} "
            f"that knows level {level}"
        )
    return (
        f"node {other.sender} knows {describe_rules(level, other.levels.draft_of(level))} and node "
        f"{raised.sender} runs {describe_rules(level, raised.levels.draft_of(level))}, so they "
        "cannot keep equal data: run the release of quorate that wrote the cluster's data on both"
    )


def _copy_reason(
    theirs: Hello, previous: Hello | None, acknowledged: Acknowledged | None, *, is_second: bool
) -> str | None:
    """Returns the reason for refusing a peer that runs on a copy of its node's data directory."""
    node = theirs.sender
    if is_outdated(theirs, previous, acknowledged):
        return (
            f"another process says that it is node {node}, on a copy of its data directory or on a "
            f"backup, which may lack what node {node} has acknowledged since: stop the one that is "
            f"refused, and start node {node} on its latest data directory. If that is lost, start "
            f"it on an empty one {_way_back(theirs, 'rejoin')}"
        )
    if (
        previous is not None
        and previous.data_id == theirs.data_id
        and previous.life != theirs.life
        and is_second
    ):
        return (
            f"another process says that it is node {node}, on a copy of its data directory, while "
            "the one before it was still connected: stop the one that is refused, and never start "
            "a node on a copy. If there is only one, the machine of the other had failed: it is "
            "let in within seconds, or else when it is started again"
        )
    return None
