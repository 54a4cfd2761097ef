"""The status of the comparison of a node's replica with the others."""

import msgspec


class DifferenceStatus(msgspec.Struct, frozen=True):
    """An entry at which this node differs from others.

    Attributes:
        kind: `replies` or `contents`.
        index: the entry's index.
        nodes: the nodes from which it differs.
    """

    kind: str
    index: int
    nodes: tuple[int, ...]

    def __str__(self) -> str:
        what = "replies to entry" if self.kind == "replies" else "contents at index"
        nodes = f"node{'s' * (len(self.nodes) > 1)} {', '.join(map(str, self.nodes))}"
        return f"its {what} {self.index} differ from those of {nodes}"


class ComparisonStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The comparison of the replicas, as this node sees it.

    Attributes:
        replies_index: the last entry at which it has compared replies with another member.
        period_s: the time between two rounds; 0 if there are no periodic ones.
        proposed_index: the last round that it has begun as the current leader.
        round_index: the latest round that it has applied; 0 if there was none since its start.
        round_state: `computing`, `done`, `snapshotting`, `left-out` or `missed`; empty without a
            round.
        digest: the digest of its contents in that round, in hexadecimal; empty until it is done.
        overdue_ms: the time since its contents were compared, if that is far too long; otherwise 0.
        undecided: its first difference from a serving node on which no majority agrees.
    """

    replies_index: int
    period_s: int
    proposed_index: int
    round_index: int
    round_state: str
    digest: str
    overdue_ms: int
    undecided: DifferenceStatus | None


class Quarantine(msgspec.Struct, frozen=True):
    """Why a node does not serve its data.

    Attributes:
        cause: a clause such as "its data differs from that of nodes 1 and 3 at index 812".
        since_ms: when it began, in Unix milliseconds by the machine's clock; 0 if unknown.
    """

    cause: str
    since_ms: int = 0
