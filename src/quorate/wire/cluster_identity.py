"""Parses and compares `QUORATE.IDENTITY` replies, which tell a client which cluster it reached."""

import msgspec

from quorate.protocol.predecessor import Predecessor

IDENTITY_COMMAND = b"QUORATE.IDENTITY"
_SHOWN_DIGITS = 8


class ClusterIdentity(msgspec.Struct, frozen=True):
    """A cluster, as one of its nodes describes it.

    Attributes:
        cluster_id: the name that the operator gave it.
        identity: the hash described in `codec.origin`; empty if the cluster has none, or the node
            does not know it.
        is_always_known: whether every node of the cluster that has data reports the identity. If
            not, a node with this name and no identity may belong to the cluster.
        predecessors: the clusters that it was restored or recovered from.
    """

    cluster_id: str
    identity: str = ""
    is_always_known: bool = False
    predecessors: tuple[Predecessor, ...] = ()

    def matches(self, other: ClusterIdentity) -> bool:
        """Whether both describe one cluster, which may have gained its identity in between."""
        if self.cluster_id != other.cluster_id:
            return False
        if self.identity and other.identity:
            return self.identity == other.identity
        is_related = self.succeeds(other) or other.succeeds(self)
        return not (self.is_always_known or other.is_always_known or is_related)

    def succeeds(self, other: ClusterIdentity) -> bool:
        """Whether this cluster was restored or recovered from the other, directly or not."""
        return any(
            each.cluster_id == other.cluster_id
            and (each.identity == other.identity or "" in {each.identity, other.identity})
            for each in self.predecessors
        )

    def __str__(self) -> str:
        shown = self.identity[:_SHOWN_DIGITS]
        return f"{self.cluster_id} (identity {shown})" if shown else self.cluster_id


class IdentityReply(msgspec.Struct, frozen=True):
    """A node's cluster, and whether the node knows a leader."""

    cluster: ClusterIdentity
    has_leader: bool = False


def parse_identity_reply(reply: object) -> IdentityReply | None:
    """Parses the reply to `IDENTITY_COMMAND`.

    Returns None for any other reply. A later release may append fields.
    """
    match reply:
        case [bytes(name), bytes(identity), int(is_always_known), int(has_leader), list(pairs), *_]:
            predecessors = tuple(filter(None, map(_predecessor, pairs)))
            cluster = ClusterIdentity(
                _text(name), _text(identity), bool(is_always_known), predecessors
            )
            return IdentityReply(cluster, bool(has_leader))
        case _:
            return None


def _predecessor(pair: object) -> Predecessor | None:
    match pair:
        case [bytes(name), bytes(identity), *_]:
            return Predecessor(_text(name), _text(identity))
        case _:
            return None


def _text(word: bytes) -> str:
    return word.decode(errors="replace")
