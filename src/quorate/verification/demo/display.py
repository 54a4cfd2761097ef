"""The display interface of `quorate demo`, and a plain-text display for files and pipes."""

from collections.abc import Sequence
from typing import Protocol, Self

import msgspec

from quorate.protocol.status import NodeStatus

_SAMPLE_INTERVAL_S = 1.0


class NodeSample(msgspec.Struct, frozen=True):
    """The state of one node at one point in time."""

    id: int
    is_running: bool
    status: NodeStatus | None
    """The node's status, or None if the node does not reply."""

    @property
    def state(self) -> str:
        """The role of the node, or `killed` or `starting`."""
        if not self.is_running:
            return "killed"
        return "starting" if self.status is None else self.status.role


class Sample(msgspec.Struct, frozen=True):
    """The state of the cluster and its clients at one point in time."""

    at_s: float
    """Seconds since the demo started."""
    acknowledged: int
    rate: float
    """Acknowledged appends per second since the last sample."""
    nodes: Sequence[NodeSample]


class Display(Protocol):
    """A context manager that displays the demo's events and samples."""

    def print_event(self, at_s: float, text: str) -> None: ...

    def show(self, sample: Sample) -> None: ...

    def __enter__(self) -> Self: ...

    def __exit__(self, *_: object) -> None: ...


class PlainDisplay:
    """Prints a line for each event, and a status line once a second."""

    def __init__(self) -> None:
        self._next_sample_s = 0.0

    def print_event(self, at_s: float, text: str) -> None:
        print(f"{at_s:5.1f} s  {text}", flush=True)

    def show(self, sample: Sample) -> None:
        if sample.at_s >= self._next_sample_s:
            self._next_sample_s = sample.at_s + _SAMPLE_INTERVAL_S
            nodes = "; ".join(map(_format_node, sample.nodes))
            counts = f"{sample.acknowledged:,} acknowledged, {sample.rate:,.0f}/s"
            print(f"{sample.at_s:5.1f} s    [{counts}; {nodes}]", flush=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Does nothing."""


def _format_node(node: NodeSample) -> str:
    text = f"node {node.id} {node.state}"
    if node.status is None:
        return text
    return f"{text}, term {node.status.term}, commit index {node.status.commit_index}"
