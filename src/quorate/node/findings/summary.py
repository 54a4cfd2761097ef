"""The findings of several nodes, as commands and the web console show them."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from quorate.protocol.status import FindingStatus

_RANKS = {"critical": 0, "warning": 1, "notice": 2}


class SharedFinding(NamedTuple):
    """A finding, and the nodes that report it with the same text."""

    finding: FindingStatus
    nodes: tuple[int, ...]

    @property
    def line(self) -> str:
        """Such as `warning: nodes 1, 2: CAUSE: ACTION [NAME]`."""
        finding = self.finding
        nodes = f"node{'s' if len(self.nodes) > 1 else ''} {', '.join(map(str, self.nodes))}"
        return f"{finding.severity}: {nodes}: {finding.cause}: {finding.action} [{finding.name}]"


def summarize(by_node: Mapping[int, Iterable[FindingStatus]]) -> list[SharedFinding]:
    """Returns the findings of all nodes, the worst first."""
    shared: dict[tuple[str, str, str], SharedFinding] = {}
    for node in sorted(by_node):
        for finding in by_node[node]:
            key = (finding.name, finding.cause, finding.action)
            others = shared[key].nodes if key in shared else ()
            shared[key] = SharedFinding(finding, others if node in others else (*others, node))
    return sorted(shared.values(), key=lambda each: _RANKS.get(each.finding.severity, 0))
