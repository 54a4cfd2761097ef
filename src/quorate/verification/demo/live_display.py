"""The terminal display of `quorate demo`: a list of events above a live table of the nodes."""

from typing import Self

from rich.console import Console, Group
from rich.live import Live
from rich.table import Column, Table
from rich.text import Text

from quorate.verification.demo.display import NodeSample, Sample

_STYLES = {"leader": "bold green", "killed": "bold red", "starting": "yellow"}


class LiveDisplay:
    def __init__(self) -> None:
        self._console = Console(highlight=False)
        self._live = Live(console=self._console, auto_refresh=False)

    def print_event(self, at_s: float, text: str) -> None:
        self._console.print(Text(f"{at_s:5.1f} s  {text}"))

    def show(self, sample: Sample) -> None:
        headings = ("node", "state", "term", "commit index", "last applied", "process")
        table = Table(*[Column(heading, overflow="fold") for heading in headings])
        for node in sample.nodes:
            table.add_row(*_cells(node), style=_STYLES.get(node.state))
        counts = f"{sample.acknowledged:,} appends acknowledged, {sample.rate:,.0f} per second"
        self._live.update(Group(table, Text(counts, style="bold")), refresh=True)

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._live.stop()


def _cells(node: NodeSample) -> list[str]:
    status = node.status
    if status is None:
        return [str(node.id), node.state]
    numbers = (status.term, status.commit_index, status.last_applied, status.pid)
    return [str(node.id), node.state, *map(str, numbers)]
