"""The points at which this replica differs from another, and the verdict on each.

A verdict needs a majority of the voters with one result. Without one, there is no way to know which
side is right. All nodes then keep serving, because one differing key must not stop a cluster, and
report the dispute. It stays open, so that a node which returns can still decide it.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Literal, NamedTuple

from quorate.protocol.comparison_status import DifferenceStatus
from quorate.raft.configuration import Configuration, NodeId

MAX_DISPUTES = 64
"""Beyond this number, the oldest dispute except the first is dropped."""


class Subject(NamedTuple):
    """What is compared: the replies to an entry, or the contents at the entry of a round."""

    kind: Literal["replies", "contents"]
    entry: int


class Disputes:
    """The open disputes of one node.

    Attributes:
        outvoted: the first dispute that each node has lost, this node included; read-only.
    """

    def __init__(self, me: NodeId) -> None:
        self.outvoted: dict[NodeId, DifferenceStatus] = {}
        self._me = me
        self._results: dict[Subject, dict[NodeId, bytes]] = {}
        self._agreed_index: dict[NodeId, int] = {}

    def open(self, subject: Subject, own: bytes) -> None:
        """Records that another node's result differs from this one."""
        self._results.setdefault(subject, {self._me: own})
        if len(self._results) > MAX_DISPUTES:
            del self._results[list(self._results)[1]]

    def collect(self, node: NodeId, result_of: Callable[[Subject], bytes]) -> None:
        """Records another node's results; an empty result means that it is unknown."""
        for subject, results in self._results.items():
            if result := result_of(subject):
                results[node] = result

    def agreed(self, node: NodeId, index: int) -> None:
        """Records equal contents in a round: earlier differences have left no trace in the data."""
        self._agreed_index[node] = index

    def forget(self, node: NodeId) -> None:
        """Drops the results of a data directory that is no longer a member."""
        self.outvoted.pop(node, None)
        self._agreed_index.pop(node, None)
        for results in self._results.values():
            results.pop(node, None)

    def judge(self, configuration: Configuration, quarantined: Collection[NodeId]) -> None:
        """Closes the disputes that are decided, and notes the nodes that have lost them.

        Nodes that are quarantined or outvoted cannot outvote another one by themselves. All nodes
        judge in the order of the log, so one is left to serve even if each differs once before any
        quarantine is reported.
        """
        for subject in sorted(self._results, key=lambda each: each.entry):
            results = self._results[subject]
            if len(set(results.values())) > 1:
                majority = _majority(results, configuration)
                if not set(majority).difference(quarantined, self.outvoted):
                    continue
                for node, result in results.items():
                    if result != results[majority[0]]:
                        self.outvoted.setdefault(node, DifferenceStatus(*subject, majority))
            del self._results[subject]

    def undecided(self, quarantined: Collection[NodeId]) -> Iterator[DifferenceStatus]:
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
                yield DifferenceStatus(*subject, tuple(sorted(nodes)))


def _majority(results: dict[NodeId, bytes], configuration: Configuration) -> tuple[NodeId, ...]:
    """Returns the voters that share a result, if they are a majority."""
    sides: dict[bytes, list[NodeId]] = {}
    for node in filter(configuration.is_voter, sorted(results)):
        sides.setdefault(results[node], []).append(node)
    largest = max(sides.values(), key=len, default=[])
    return tuple(largest) if len(largest) >= configuration.majority else ()
