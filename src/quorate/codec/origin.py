"""Where a cluster's history comes from: its identity, its founders and its predecessors.

The operator chooses a cluster's id, and may use it twice. The *identity* is a hash of the random
ids of the data directories that founded the cluster. So the founders compute it without a leader,
and no other founding has it. `node.cluster.founding` describes how a node gets its origin.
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
    """The origin of a cluster, as `identity.json` and `Hello` hold it."""

    identity: Name = ""
    """32 hexadecimal digits. Empty if it is not known, or if a node of an earlier release has
    founded the cluster and it does not have level 7 yet."""
    founders: Annotated[dict[NodeId, Name], msgspec.Meta(max_length=MAX_MEMBERS)] = {}
    """The data id of each node that the founding names. Empty if the cluster got its identity with
    level 7."""
    predecessors: Annotated[tuple[Predecessor, ...], msgspec.Meta(max_length=MAX_PREDECESSORS)] = ()
    """The clusters that it was restored or recovered from, newest first."""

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
    """Returns the reply of a node that has data; `wire.cluster_identity` parses it."""
    is_always_known = (
        bool(origin.founders) and not origin.predecessors and level >= Since.CLUSTER_IDENTITY
    )
    predecessors = tuple((each.cluster_id, each.identity) for each in origin.predecessors)
    return (cluster_id, origin.identity, int(is_always_known), int(has_leader), predecessors)
