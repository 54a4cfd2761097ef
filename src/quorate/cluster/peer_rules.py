"""Checks a peer's handshake (`Hello`), and explains to operators why a peer is rejected.

`PeerAdmission` applies these rules to every link. They keep out nodes from another cluster,
incompatible releases, removed members, and nodes whose data directory was lost or copied.
"""

from quorate.protocol.levels import Since
from quorate.protocol.status import FOUNDED_TWICE
from quorate.raft.configuration import Membership, NodeId
from quorate.raft.ready import Acknowledged
from quorate.wire.announcement import describe_rules, describe_too_old, is_too_old
from quorate.wire.peer_hello import Hello


class LostDataReason(str):
    """The reason for rejecting a member whose data directory is not the one the cluster knows.

    A rejoining node recognises the text by its first words, so keep those (`reports_lost_data`).
    """

    __slots__ = ()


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


def member_since(data_id: str, node: NodeId, membership: Membership) -> int:
    """Returns a node's `Hello.member_since`."""
    # Only a committed membership holds in later configurations too, until the member is removed.
    me = None if membership.committed is None else membership.committed.member(node)
    return membership.committed_index if me is not None and me.data_id == data_id else 0


def _is_of_other_founding(
    mine: Hello, theirs: Hello, membership: Membership, remembered_data_id: str | None
) -> bool:
    """Whether the nodes hold data from two clusters that were bootstrapped with the same id."""
    origin = mine.origin
    if not (mine.has_data and theirs.has_data and origin.identity):
        return False
    if theirs.origin.identity:
        return theirs.origin.identity != origin.identity
    # If this cluster was bootstrapped with an identity, data without an identity predates it. The
    # exception is data that a node received from this cluster while it ran a release without
    # origins. Such nodes could join a cluster that was created from old data.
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
    """Returns why this node rejects a peer; None if it accepts the peer.

    The text is for the operators of both nodes. It goes into this node's log and, as a
    `PeerRefusal`, into the peer's log.

    A non-member is accepted, because this node's member list may be out of date. A peer is rejected
    if its data directory was removed from the cluster. It is also rejected if its directory differs
    from the one in the member list, because it has then lost its data and its votes. An initial
    member may have no data id in the list yet, but a node that joined later cannot be that member.
    However, if the peer knows a later committed configuration that lists it with its directory,
    then this node's list is out of date, and the peer is accepted.

    Args:
        remembered_data_id: the data id stored for `theirs.sender`, if that is an initial member.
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
    rules_reason = (
        _age_reason(mine, theirs) or _machine_reason(mine, theirs) or _level_reason(mine, theirs)
    )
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
        # Otherwise the two would close each other's connections forever.
        return f"node {they} was replaced, and another node now has its id: stop it"
    if theirs.member_since > membership.committed_index:
        # Configurations here that are not committed don't count. They follow one that is out of
        # date, so they will never be committed.
        return None
    if was_removed(theirs, membership):
        return (
            f"node {they} was removed from the cluster: stop it. To add it again, start it on an "
            f"empty data directory {_way_back(mine, 'add')}"
        )
    member = membership.configuration.member(they)
    if member is not None and not member.data_id and theirs.has_joined:
        return LostDataReason(
            f"node {they} has lost its data: the cluster was started with it, but its data "
            f"directory is a new one. Start it on the old one; if that is lost, "
            f"`quorate member rejoin` it"
        )
    known_data_id = None if member is None else member.data_id or remembered_data_id
    if known_data_id not in (None, theirs.data_id):
        return LostDataReason(
            f"node {they} has lost its data: its data directory is {theirs.data_id!r}, but the "
            f"cluster knows it by {known_data_id!r}. Start it on that directory; if it is lost, "
            f"start it on an empty one {_way_back(mine, 'rejoin')}"
        )
    return None


def _way_back(hello: Hello, command: str, nodes: str = "it") -> str:
    """Returns the rest of a sentence that advises starting a node on an empty directory."""
    if hello.is_embedded:
        return "with admin=, which every node needs for that"
    return f"with `quorate serve --join`, and `quorate member {command}` {nodes}"


def _address_reason(mine: Hello, theirs: Hello) -> str | None:
    """Returns the reason for rejecting a connection that has reached the wrong node."""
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
        f"cluster {mine.cluster_id!r} {FOUNDED_TWICE}: {first}, and {second}. Decide which data "
        "to keep. To keep the data of the nodes that are serving, stop the others, start them on "
        f"empty directories {_way_back(mine, 'rejoin', 'them')}. If not, stop all nodes, and "
        "`quorate recover` a node with the right data"
    )


def _age_reason(mine: Hello, theirs: Hello) -> str | None:
    """Returns the reason for rejecting a peer whose release is too old."""
    if is_too_old(theirs.release, own=mine.release):
        return describe_too_old(theirs.sender, theirs.release, own=mine.release)
    return None


def _machine_reason(mine: Hello, theirs: Hello) -> str | None:
    """Returns the reason for rejecting a peer that replicates a different class.

    Class versions are not compared here. Each node checks its own version against the log, which
    allows a more precise error.
    """
    for program, other in ((mine, theirs), (theirs, mine)):
        if program.is_embedded and not other.is_embedded:
            return (
                f"node {program.sender} is embedded in an application, and node {other.sender} "
                "is a key/value server: check the members' addresses"
            )
    my_class, their_class = (
        "no `Replicated` class" if hello.machine is None else f"the class {hello.machine.name}"
        for hello in (mine, theirs)
    )
    if my_class == their_class:
        return None
    return (
        f"node {theirs.sender} replicates {their_class} and node {mine.sender} {my_class}: run "
        "the same application on both, and check the members' addresses"
    )


def _level_reason(mine: Hello, theirs: Hello) -> str | None:
    """Returns the reason for rejecting a peer that shares no feature level with this node."""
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
    """Returns the reason for rejecting a peer that runs on a copy of its node's data directory."""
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
            "a node on a copy. If only one process is running, the earlier one's machine failed: "
            "the new process is accepted within seconds, or else after its next restart"
        )
    return None
