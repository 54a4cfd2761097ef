"""Measures snapshots, a transfer and a comparison of a `Replicated` class with a large state.

    python -m benchmarks.sizes.class_snapshot [--megabytes 200] [--rare-collections]

Three processes each run an `AsyncEmbeddedNode`. Half of the state is one dict of dataclasses, the
rest nested containers, a set and three huge values. Node 3 is down while the state grows, and then
gets the leader's snapshot. Node 1 keeps calling a command. For each phase the program prints the
elections, the slowest call, and of each process the longest pause of its event loop, the longest
garbage collection and the most memory. `--rare-collections` follows the manual's advice on the
garbage collector.
"""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import argparse
import asyncio
import contextlib
import gc
import multiprocessing
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, cast

from benchmarks.harness.cluster_watch import resident_mib
from benchmarks.harness.tables import format_table

from quorate import AsyncEmbeddedNode, Replicated, command
from quorate.client.connection.ask import ask
from quorate.node.settings import NodeSettings
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.replica.settings import NEVER, SnapshotSettings
from quorate.runtime.net.local_ports import free_ports

SETTINGS = NodeSettings(snapshots=SnapshotSettings(max_raft_state=NEVER), compare_period_s=0)
"""Snapshots and comparisons only on request, and no log is kept behind a snapshot."""
STEPS_PER_MEGABYTE = 4
ACCOUNTS_PER_STEP = 1_100
TICK_S = 0.005
POLL_S = 0.2


@dataclass
class Account:
    owner: str
    balance: int
    notes: list[str]


class Ledger(Replicated):
    accounts: dict[str, Account] = {}
    history: dict[int, list[tuple[int, str]]] = {}
    seen: set[str] = set()
    documents: list[bytes] = []
    calls: int = 0

    @command
    def grow(self, step: int) -> None:
        """Adds about 175 kB to a snapshot."""
        for number in range(step * ACCOUNTS_PER_STEP, (step + 1) * ACCOUNTS_PER_STEP):
            notes = [f"opened as number {number:030}"]
            self.accounts[f"account-{number:012}"] = Account(f"owner {number:020}", number, notes)
        self.history[step] = [(at, f"{step}:{at:0100}") for at in range(400)]
        self.seen.update(f"{step}:{at:030}" for at in range(200))

    @command
    def attach(self, size: int) -> None:
        self.documents.append(b"d" * size)

    @command
    def count(self) -> None:
        self.calls += 1


@dataclass
class Peaks:
    """The largest values that a process has measured since its last report."""

    pause_s: float = 0
    collection_s: float = 0
    call_s: float = 0
    memory_mib: float = 0


class Program:
    """A process with a node, which executes the requests of the benchmark."""

    def __init__(self, node: AsyncEmbeddedNode[Ledger]) -> None:
        self._node = node
        self._peaks = Peaks()
        self._collection_began = 0.0
        gc.callbacks.append(self._note_collection)

    async def serve(self, pipe: Connection, *, calls: bool) -> None:
        async with self._node, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_loop())
            if calls:
                tasks.create_task(self._keep_calling())
            while True:
                name, *arguments = await asyncio.to_thread(pipe.recv)
                pipe.send(await getattr(self, name)(*arguments))

    async def status(self) -> NodeStatus:
        return await self._node.status()

    async def take_peaks(self) -> Peaks:
        await self._node.call(Ledger.count)  # a call that is waiting ends first
        peaks, self._peaks = self._peaks, Peaks()
        return peaks

    async def fill(self, megabytes: int) -> None:
        for step in range(megabytes * STEPS_PER_MEGABYTE):
            await self._node.call(Ledger.grow, step)
        for _ in range(3):
            await self._node.call(Ledger.attach, megabytes * 100_000)

    def _note_collection(self, phase: str, _info: object) -> None:
        now = time.perf_counter()
        if phase == "stop":
            self._peaks.collection_s = max(self._peaks.collection_s, now - self._collection_began)
        self._collection_began = now

    async def _watch_loop(self) -> None:
        while True:
            began = time.perf_counter()
            await asyncio.sleep(TICK_S)
            self._peaks.pause_s = max(self._peaks.pause_s, time.perf_counter() - began - TICK_S)
            self._peaks.memory_mib = max(self._peaks.memory_mib, resident_mib(os.getpid()))

    async def _keep_calling(self) -> None:
        while True:
            began = time.perf_counter()
            await self._node.call(Ledger.count)
            self._peaks.call_s = max(self._peaks.call_s, time.perf_counter() - began)
            await asyncio.sleep(POLL_S)


def run_program(node: int, ports: list[int], root: Path, pipe: Connection, *, rare: bool) -> None:
    if rare:
        gc.set_threshold(700, 10, 1_000_000)
    embedded = AsyncEmbeddedNode(
        Ledger,
        node=node,
        members={each: f"127.0.0.1:{ports[each - 1]}" for each in (1, 2, 3)},
        directory=root / str(node),
        admin=f"127.0.0.1:{ports[node + 2]}",
        settings=SETTINGS,
    )
    asyncio.run(Program(embedded).serve(pipe, calls=node == 1))


class Programs:
    """The three processes."""

    def __init__(self, root: Path, *, rare_collections: bool) -> None:
        self._ports, self._root = free_ports(6), root
        self._rare_collections = rare_collections
        self._running: dict[int, tuple[multiprocessing.process.BaseProcess, Connection]] = {}

    def start(self, node: int) -> None:
        context = multiprocessing.get_context("spawn")
        pipe, far_end = context.Pipe()
        arguments = (node, self._ports, self._root, far_end)
        options = {"rare": self._rare_collections}
        process = context.Process(target=run_program, args=arguments, kwargs=options)
        process.start()
        far_end.close()
        self._running[node] = process, pipe

    def kill(self, *nodes: int) -> None:
        for node in nodes or list(self._running):
            process, _ = self._running.pop(node)
            process.kill()
            process.join()

    def request(self, node: int, *request: object) -> Any:  # noqa: ANN401 - by the request
        """Calls a method of a `Program`."""
        _, pipe = self._running[node]
        pipe.send(request)
        return pipe.recv()

    def wait_until(self, node: int, condition: Callable[[NodeStatus], object]) -> NodeStatus:
        while not condition(status := self.request(node, "status")):
            time.sleep(POLL_S)
        return cast("NodeStatus", status)

    def order(self, node: int, name: bytes) -> None:
        """Sends an operator's command to a node."""
        reply = asyncio.run(ask(f"127.0.0.1:{self._ports[node + 2]}", name, timeout_s=60))
        assert not isinstance(reply, ErrorReply), reply

    def led(self) -> NodeStatus:
        """Returns the status of node 1, when it knows a leader."""
        return self.wait_until(1, lambda status: status.leader)

    @contextlib.contextmanager
    def phase(self, title: str) -> Iterator[dict[int, Peaks]]:
        """Prints what was measured during the `with`, and then fills the dict with it."""
        peaks: dict[int, Peaks] = {}
        began, term = time.perf_counter(), self.led().term
        yield peaks
        duration_s = time.perf_counter() - began
        peaks |= {node: self.request(node, "take_peaks") for node in sorted(self._running)}
        print(
            f"{title}: {duration_s:.1f} s, {self.led().term - term} elections, "
            f"slowest call {peaks[1].call_s:.2f} s"
        )
        for node, each in peaks.items():
            print(
                f"  node {node}: pause {each.pause_s * 1000:4.0f} ms, collection "
                f"{each.collection_s * 1000:4.0f} ms, {each.memory_mib:4.0f} MiB",
                flush=True,
            )


def take_snapshot(programs: Programs, node: int) -> tuple[float, float, float]:
    """Returns its MB, the MiB of the process, and the seconds of the slowest call."""
    role = programs.request(node, "status").role
    with programs.phase(f"snapshot on node {node} ({role})") as peaks:
        programs.order(node, b"QUORATE.SNAPSHOT")
        size = programs.wait_until(node, lambda status: status.snapshot_bytes).snapshot_bytes
    return size / 1e6, peaks[node].memory_mib, peaks[1].call_s


def compare(programs: Programs) -> None:
    """Waits until each node has shared a round with another. One node serves during each round."""
    rounds: dict[int, dict[int, str]] = {}
    with programs.phase("comparison"):
        programs.order(programs.led().leader or 1, b"QUORATE.COMPARE")
        while len({node for each in rounds.values() if len(each) > 1 for node in each}) < 3:
            time.sleep(POLL_S)
            for node in (1, 2, 3):
                if (own := programs.request(node, "status").comparison).digest:
                    rounds.setdefault(own.round_index, {})[node] = own.digest
    are_equal = all(len({*each.values()}) == 1 for each in rounds.values())
    print("  the digests are", "equal" if are_equal else "DIFFERENT")


def measure(programs: Programs, megabytes: int) -> None:
    for node in (1, 2, 3):
        programs.start(node)
    for node in (1, 2, 3):
        programs.request(node, "take_peaks")
    programs.kill(3)
    for node in (1, 2):  # waits for a leader among them
        programs.request(node, "take_peaks")
    programs.request(1, "take_peaks")
    with programs.phase("growth"):
        programs.request(1, "fill", megabytes)
    snapshots = [take_snapshot(programs, node) for node in (1, 2)]
    with programs.phase("transfer to node 3, and loading"):
        index = programs.led().commit_index
        programs.start(3)
        loaded = programs.wait_until(3, lambda status: status.last_applied >= index)
    assert loaded.snapshot_bytes, "node 3 has got a snapshot"
    compare(programs)
    size_mb, memory_mib, call_s = map(max, *snapshots, strict=False)
    figures = {
        "size of a snapshot": f"{size_mb:,.0f} MB",
        "memory of a process": f"{memory_mib:,.0f} MiB",
        "slowest call during a snapshot": f"{call_s:.1f} s",
    }
    print(f"\n{format_table(['', 'result'], figures.items())}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=200)
    parser.add_argument("--rare-collections", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as root:
        programs = Programs(Path(root), rare_collections=options.rare_collections)
        try:
            measure(programs, options.megabytes)
        finally:
            programs.kill()


if __name__ == "__main__":
    main()
