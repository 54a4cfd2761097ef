"""Whether the data of a node allows it to be added to a cluster."""

from quorate.protocol.status import NodeStatus

_START_EMPTY = "start it with `--join` and an empty data directory"


def why_not_addable(new: NodeStatus, address: str, cluster: NodeStatus) -> str | None:
    """Returns what is wrong and what to do; None if the node may be added, or is a member.

    A node that already has a log is refused even if its cluster id is the same. If its log ended
    with the same index and term as the leader's, Raft would take the two for the same log.

    Args:
        new: the status of the node.
        address: where it has answered.
        cluster: the status of a member, read after `new`.
    """
    if new.cluster_id != cluster.cluster_id:
        return (
            f"node {new.id} at {address} belongs to cluster {new.cluster_id}, not to "
            f"{cluster.cluster_id}: {_START_EMPTY}"
        )
    is_member = any((m.id, m.data_id) == (new.id, new.data_id) for m in cluster.members)
    if (new.members or new.last_index > 0) and not is_member:
        return (
            f"node {new.id} at {address} already has data: it belonged to another cluster with the "
            "same id, was removed from the cluster, or was being added when the leader failed; "
            f"{_START_EMPTY}"
        )
    return None
