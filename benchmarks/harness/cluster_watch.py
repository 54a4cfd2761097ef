"""Observes the nodes of a cluster from outside: snapshots, memory, disk and stalls."""

import asyncio
import resource
import sys
import time
from pathlib import Path
from typing import NamedTuple

from quorate.cli.up.cluster import LocalCluster, poll
from quorate.raft.configuration import NodeId

PERIOD_S = 0.02

MIB = 1024 * 1024


class Span(NamedTuple):
    """A period in seconds of `perf_counter`, which is the same clock in all processes."""

    begin: float
    end: float


class Stall(NamedTuple):
    """A period in which an event loop was blocked; see `watched_server`.

    Attributes:
        end: the end of the period.
        seconds: the duration.
        work: the CPU time that the process used meanwhile.
        collecting: the time that the garbage collector took.
    """

    end: float
    seconds: float
    work: float
    collecting: float


def resident_mib(pid: int) -> float:
    pages = Path(f"/proc/{pid}/statm").read_text().split()[1]
    return int(pages) * resource.getpagesize() / MIB


def disk_mib(directory: Path) -> float:
    """Returns the space that the files of a directory occupy."""
    total = 0
    for path in directory.iterdir():
        try:
            total += path.stat().st_blocks * 512
        except FileNotFoundError:  # removed meanwhile
            continue
    return total / MIB


def read_stalls(cluster: LocalCluster, node: NodeId) -> list[Stall]:
    """Returns the stalls that a node has recorded (see `watched_server`)."""
    path = cluster.data_dir(node).parent / "stalls"
    lines = path.read_text().splitlines() if path.exists() else []
    return [Stall(*map(float, line.split())) for line in lines if line.count(" ") == 3]


class ClusterWatch:
    """Polls the directories and processes of the nodes.

    Attributes:
        snapshots: the periods in which each node took a snapshot.
        peak_mib: the largest memory of each node since `reset_peak`.
    """

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._begun: dict[NodeId, float] = {}
        self.snapshots: dict[NodeId, list[Span]] = {m.id: [] for m in cluster.members}
        self.peak_mib: dict[NodeId, float] = {}

    def reset_peak(self) -> None:
        self.peak_mib = {}

    @property
    def is_quiet(self) -> bool:
        """Whether no node is taking a snapshot."""
        return not self._begun

    async def run(self) -> None:
        """Polls until it is cancelled."""
        while True:
            for node in self._cluster.running:
                self._poll(node, time.perf_counter())
            await asyncio.sleep(PERIOD_S)

    async def wait_for_snapshots(self, node: NodeId, count: int) -> None:
        """Waits until a node has taken this number of further snapshots."""
        goal = len(self.snapshots[node]) + count
        while len(self.snapshots[node]) < goal:  # noqa: ASYNC110 - another process
            await asyncio.sleep(PERIOD_S)

    def _poll(self, node: NodeId, now: float) -> None:
        memory = resident_mib(self._cluster.pid(node))
        self.peak_mib[node] = max(memory, self.peak_mib.get(node, 0.0))
        if (self._cluster.data_dir(node) / "snapshot.own").exists():
            self._begun.setdefault(node, now)
        elif node in self._begun:
            self.snapshots[node].append(Span(self._begun.pop(node), now))


WATCHED_SERVER = (sys.executable, str(Path(__file__).with_name("watched_server.py")))


def is_within(moment: float, spans: list[Span]) -> bool:
    return any(span.begin <= moment < span.end for span in spans)


async def wait_without_snapshots(watch: ClusterWatch) -> None:
    """Waits until no node has taken a snapshot for two seconds."""
    quiet_since = time.perf_counter()
    while time.perf_counter() - quiet_since < 2:
        if not watch.is_quiet:
            quiet_since = time.perf_counter()
        await asyncio.sleep(0.05)


async def wait_until_current(
    cluster: LocalCluster, follower: NodeId, leader: NodeId, timeout_s: float
) -> None:
    """Waits until the follower has applied what the leader had committed half a second before."""

    async def is_current() -> bool:
        ahead = await cluster.status(leader)
        await asyncio.sleep(0.5)
        behind = await cluster.status(follower)
        return bool(ahead and behind and behind.last_applied >= ahead.commit_index)

    await poll(is_current, timeout_s)


async def wait_until_caught_up(cluster: LocalCluster, follower: NodeId, leader: NodeId) -> None:
    """Waits until the follower has applied the entries that are committed now."""
    goal: int | None = None
    async with asyncio.timeout(300):
        while True:
            statuses = {s.id: s for s in await cluster.statuses() if s is not None}
            if follower in statuses and leader in statuses:
                goal = goal or statuses[leader].commit_index
                if statuses[follower].last_applied >= goal:
                    return
            await asyncio.sleep(0.05)
