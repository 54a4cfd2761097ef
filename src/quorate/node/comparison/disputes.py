"""The places at which this replica differs from another, and the verdict on each.

A verdict needs a majority of the voters with one result. Without one, nothing tells which side is
right. All nodes then go on serving, because one differing key must not stop a cluster, and report
the dispute. It stays open, so that a node which returns can still decide it.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Literal, NamedTuple

from quorate.raft.configuration import Configuration, NodeId

MAX_DISPUTES = 64
"""The first one is kept, and the latest ones."""


class Subject(NamedTuple):
    """What is compared: the replies to an entry, or the contents at the entry of a round."""

    kind: Literal["replies", "contents"]
    entry: int


class Difference(NamedTuple):
    """The nodes whose result differs from this node's own."""

    subject: Subject
    nodes: tuple[NodeId, ...]


class Disputes:
    """The open disputes of one node."""

    def __init__(self, me: NodeId) -> None:
        self._me = me
        self._results: dict[Subject, dict[NodeId, bytes]] = {}
        self._agreed_index: dict[NodeId, int] = {}

    def open(self, subject: Subject, own: bytes) -> None:
        """Notes that another node's result differs from this one."""
        self._results.setdefault(subject, {self._me: own})
        if len(self._results) > MAX_DISPUTES:
            del self._results[list(self._results)[1]]

    def collect(self, node: NodeId, result_of: Callable[[Subject], bytes]) -> None:
        """Takes in the results of another node; empty ones are not known."""
        for subject, results in self._results.items():
            if result := result_of(subject):
                results[node] = result

    def agreed(self, node: NodeId, index: int) -> None:
        """Notes equal contents in a round: earlier differences have left no trace in the data."""
        self._agreed_index[node] = index

    def forget(self, node: NodeId) -> None:
        """Drops the results of a data directory that is no member any more."""
        self._agreed_index.pop(node, None)
        for results in self._results.values():
            results.pop(node, None)

    def judge(
        self, configuration: Configuration, quarantined: Collection[NodeId]
    ) -> Difference | None:
        """Closes the disputes that are decided; returns the first that this node has lost.

        Quarantined nodes alone outvote no other one, so that a node is left to serve.
        """
        lost: Difference | None = None
        for subject, results in list(self._results.items()):
            majority = _majority(results, configuration)
            if majority and results[majority[0]] != results[self._me]:
                if all(node in quarantined for node in majority):
                    continue
                lost = lost or Difference(subject, majority)
            elif not majority and len(set(results.values())) > 1:
                continue
            del self._results[subject]
        return lost

    def undecided(self, quarantined: Collection[NodeId]) -> Iterator[Difference]:
        """Yields the differences from nodes that still serve, oldest first."""
        for subject, results in self._results.items():
            nodes = [
                node
                for node, result in results.items()
                if result != results[self._me]
                and node not in quarantined
                and self._agreed_index.get(node, 0) < subject.entry
            ]
            if nodes:
                yield Difference(subject, tuple(sorted(nodes)))


def _majority(results: dict[NodeId, bytes], configuration: Configuration) -> tuple[NodeId, ...]:
    """Returns the voters that share a result, if they are a majority."""
    sides: dict[bytes, list[NodeId]] = {}
    for node in filter(configuration.is_voter, sorted(results)):
        sides.setdefault(results[node], []).append(node)
    largest = max(sides.values(), key=len, default=[])
    return tuple(largest) if len(largest) >= configuration.majority else ()
