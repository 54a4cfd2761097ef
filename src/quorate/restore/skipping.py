"""Makes a new cluster from a node's data directory, without commands that cannot be applied.

A skipped command is answered with an error, and the machine never sees it. Its session keeps that
reply like any other, so its number is used, and a retry does not run.

No log has to record that, because the new cluster begins with a snapshot of the result:

1. `make_new_cluster` gives the directory a new identity, and appends the founding entry. After a
   crash, a node fails at the same command as before, and the recovery can be repeated.
2. The snapshot ends with the index of that entry, but with a later term. So as soon as it has its
   final name, it replaces the whole log (`storage.restart`, rule 1), and no node of the new cluster
   is ever sent a skipped command.
"""

from collections.abc import Callable, Collection

from quorate.kv.formats.reply_encoding import encode_reply
from quorate.protocol.replies import ErrorReply
from quorate.raft.configuration import Member
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.failures import Interceptor, Place
from quorate.restore.new_cluster import write_snapshot
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.storage.disaster import make_new_cluster
from quorate.storage.disk import Disk

_SKIPPED = encode_reply(
    ErrorReply("ERR", "not executed: this command stopped the cluster, and was skipped")
)


def skipping(places: Collection[Place]) -> Interceptor:
    """Returns an interceptor that executes all commands but these."""

    def intercept(place: Place, command: bytes, apply: Callable[[bytes], bytes]) -> bytes:
        return _SKIPPED if place in places else apply(command)

    return intercept


def is_made(data: NodeData, cluster_id: str) -> bool:
    """Whether `make_cluster_without` has made this cluster, and no node has run since."""
    foundation = data.identity.foundation
    return (
        data.cluster_id == cluster_id
        and foundation is not None
        and foundation.index == data.snapshot_index == data.last_index
    )


def make_cluster_without(
    disk: Disk, places: Collection[Place], *, cluster_id: str, member: Member, data: bytes = b""
) -> None:
    """Like `make_new_cluster`, for a log in which exactly the commands at these places fail."""
    foundation = make_new_cluster(disk, cluster_id=cluster_id, member=member, data=data).foundation
    assert foundation is not None
    replay = NodeData(disk).replay(
        PointInTime(index=foundation.index - 1), skipping(frozenset(places))
    )
    state = replay.state
    state.apply(
        Entry(
            index=foundation.index,
            term=foundation.term + 1,
            time_ms=state.time_ms,
            kind=EntryKind.CONFIGURATION,
            data=foundation.data,
            configuration=foundation.configuration,
        )
    )
    write_snapshot(disk, replay, foundation.configuration)
