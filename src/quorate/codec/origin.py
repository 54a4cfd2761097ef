"""A cluster's origin: its identity, its initial members and the clusters it was restored from.

The operator chooses the cluster id and may reuse it, so the id cannot tell clusters apart. The
*identity* can: it is a hash of the random ids of the initial members' data directories. Those
members can compute it without a leader, and no other bootstrap produces the same value.
`cluster.founding` describes how a node learns its origin.
"""

import hashlib
from collections.abc import Mapping
from typing import Annotated

import msgspec

from quorate.protocol.levels import Since
from quorate.protocol.predecessor import Name, Predecessor
from quorate.protocol.replies import Reply
from quorate.raft.configuration import MAX_MEMBERS, NodeId

MAX_PREDECESSORS = 8
"""How many predecessors are remembered; older ones are dropped."""


class Origin(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A cluster's origin, as stored in `identity.json` and sent in `Hello`."""

    identity: Name = ""
    """32 hexadecimal digits.

    Empty if unknown, or if a node of an earlier release bootstrapped the cluster and the cluster
    has not reached level 7 yet.
    """
    founders: Annotated[dict[NodeId, Name], msgspec.Meta(max_length=MAX_MEMBERS)] = {}
    """Each initial member's data id. Empty if the cluster got its identity on reaching level 7."""
    predecessors: Annotated[tuple[Predecessor, ...], msgspec.Meta(max_length=MAX_PREDECESSORS)] = ()
    """The clusters that this cluster was restored or recovered from, newest first."""

    def lineage(self, cluster_id: str) -> tuple[Predecessor, ...]:
        """Returns the predecessors for a cluster made from this one, whose id is `cluster_id`."""
        return (Predecessor(cluster_id, self.identity), *self.predecessors)[:MAX_PREDECESSORS]


NO_ORIGIN = Origin()


def new_origin(
    founders: Mapping[NodeId, str], predecessors: tuple[Predecessor, ...] = ()
) -> Origin:
    """Returns the origin of a new cluster. `predecessors` is the `lineage` of its source."""
    ordered = dict(sorted(founders.items()))
    return Origin(identity=identity_from(ordered), founders=ordered, predecessors=predecessors)


def identity_from(facts: object) -> str:
    """Hashes values that are unique to a cluster into its identity. The hash must never change."""
    return hashlib.sha256(msgspec.json.encode(facts)).hexdigest()[:32]


def identity_reply(cluster_id: str, origin: Origin, *, level: int, has_leader: bool) -> Reply:
    """Returns the identity reply of a node that has data; `wire.cluster_identity` parses it."""
    is_always_known = (
        bool(origin.founders) and not origin.predecessors and level >= Since.CLUSTER_IDENTITY
    )
    predecessors = tuple((each.cluster_id, each.identity) for each in origin.predecessors)
    return (cluster_id, origin.identity, int(is_always_known), int(has_leader), predecessors)


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(Origin)
