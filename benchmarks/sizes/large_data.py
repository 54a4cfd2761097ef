"""Measures disk writes, recovery and the longest pauses of three nodes with millions of keys.

    python -m benchmarks.sizes.large_data [--keys 1000000] [--part PART ...]
        [--hurry WRITES_PER_ENTRY] [--checkout COMMIT|DIRECTORY] [--memory 16GiB]

The nodes have the default settings for their `--memory`, and get 1,500 writes a second throughout.
Node 2 leads. Node 1 is the measured follower, because it keeps the longest log. Each part prints a
row when it ends; the methods of `Benchmark` describe the parts. A row shows the follower's CPU
time, and for all nodes the longest pause in CPU time (see `watched_server`), the longest garbage
collection, and the peak resident memory.

With ten million keys, the log needs many minutes to trigger a snapshot. `--hurry` adds writes at
full speed until the follower starts a snapshot. Full speed would normally put hundreds of writes
into each log entry, which makes the log smaller and faster to replay. These entries therefore hold
only the given number of writes. The row `steady` shows the number to choose on an idle machine.
"""

import argparse
import asyncio
import contextlib
import math
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from pathlib import Path

from benchmarks.harness.cluster_watch import MIB, WATCHED_SERVER, read_stalls
from benchmarks.harness.session_load import PADDING_BYTES, WRITE_BYTES, SessionLoad
from benchmarks.harness.sizing_meters import memory_bytes
from benchmarks.harness.systems.system import process_cpu_s
from benchmarks.harness.tables import format_table
from benchmarks.harness.versions import program_of
from benchmarks.harness.watched_server import COLLECT_SIGNAL, SEPARATE_ENTRIES
from benchmarks.harness.write_load import TIMEOUT_S, run

from quorate.cli.up.cluster import LocalCluster
from quorate.client.connection.ask import ask, ask_status
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId

PARTS = (
    "disk",
    "restart",
    "fill",
    "garbage",
    "comparison",
    "backup",
    "install",
    "expiry",
    "defragmentation",
    "flushall",
)
HEADINGS = ("part", "seconds", "CPU s", "pause ms", "GC ms", "elections", "peak MiB", "result")
FOLLOWER, LEADER = NodeId(1), NodeId(2)
CYCLES = 3
EXPIRING_SHARE = 0.2
POLL_S = 0.1
STEADY_S = 3.0
SOCKET_BYTES = 16 * MIB
"""A frozen follower may still receive this much of the log."""
CAUGHT_UP_S = 2.0
"""A follower has caught up when it applies a newly committed entry within this time."""
HURRIED_LAG_ENTRIES = 2000


class Benchmark:
    """Runs the parts on one cluster."""

    def __init__(
        self, cluster: LocalCluster, program: Sequence[str], *, keys: int, hurry: int
    ) -> None:
        self._cluster = cluster
        self._program = program
        self._keys = keys
        self._hurry = hurry
        self._load = SessionLoad(self._server(LEADER), keys)
        self._loading_s = 0.0

    async def run(self, parts: Collection[str]) -> None:
        await self._cluster.wait_until_serving()
        await self._restore_leader()
        async with self._row("loading") as results:
            began = time.perf_counter()
            await self._load.fill()
            self._loading_s = time.perf_counter() - began
            status = await self._catch_up()
            for node in self._cluster.nodes:  # snapshots of a part of the keys
                await self._wait(
                    node,
                    lambda now: (
                        not now.snapshot_taking or now.snapshot_taking.index >= status.last_applied
                    ),
                )
            results.append(f"{status.version}, {status.build}, level {status.level}")
            results.append(f"{status.data_bytes / MIB:,.0f} MiB of data")
        async with self._load.steady():
            await self.snapshot(status.last_applied)
            await self.steady()
            for part in PARTS:
                if part in parts:
                    await self._restore_leader()
                    await getattr(self, part)()

    # ------------------------------------------------------------------ the parts

    async def snapshot(self, index: int) -> None:
        """Takes a snapshot on all nodes, which starts their first cycles at the same time."""
        async with self._row("snapshot") as results:
            for node in self._cluster.nodes:
                if not (await self._status(node)).snapshot_taking:
                    await self._ask(node, b"QUORATE.SNAPSHOT")
            for node in self._cluster.nodes:
                status = await self._wait(node, lambda now: now.snapshot_index >= index)
            results.append(f"{status.snapshot_bytes / MIB:,.0f} MiB")

    async def steady(self) -> None:
        """Measures the load alone."""
        async with self._row("steady") as results:
            before, writes = await self._status(LEADER), self._load.writes
            await asyncio.sleep(STEADY_S)
            entries = (await self._status(LEADER)).last_index - before.last_index
            results.append(f"{(self._load.writes - writes) / entries:.1f} writes per entry")

    async def disk(self) -> None:
        """Divides the bytes of log entries and snapshots by those of the written keys and values.

        A cycle lasts from the start of one snapshot to the start of the next. The 28-byte header
        of each fsync is not counted. A second figure adds the zeros that fill each new log segment.
        """
        snapshots = 0
        for cycle in range(1, CYCLES + 1):
            async with self._row(f"disk, cycle {cycle}") as results:
                before = await self._wait(FOLLOWER, lambda status: not status.snapshot_taking)
                bytes_per_write = await self._write_until_snapshot()
                writes = self._load.writes
                snapshots += before.snapshot_bytes
                log, rewritten = bytes_per_write / WRITE_BYTES, snapshots / writes / WRITE_BYTES
                results.append(
                    f"{writes:,} writes so far: {log:.2f} (log) + {rewritten:.2f} (snapshots) = "
                    f"{log + rewritten:.2f} bytes per byte, {2 * log + rewritten:.2f} with zeros"
                )

    async def restart(self) -> None:
        """Kills the follower just before it completes a snapshot, when its log is longest."""
        async with self._row("before the restart"):
            if not (await self._status(FOLLOWER)).snapshot_taking:
                await self._write_until_snapshot()
            status = await self._status(FOLLOWER)
            while (
                taking := status.snapshot_taking
            ) and taking.offset < 0.9 * status.snapshot_bytes:
                await asyncio.sleep(POLL_S * min(1, self._keys / 1e6))
                status = await self._status(FOLLOWER)
        async with self._row("restart") as results:
            self._cluster.kill(FOLLOWER)
            if not (self._cluster.data_dir(FOLLOWER) / "snapshot.own").exists():
                results.append("NOT MEASURED: the snapshot was complete before the kill")
            self._cluster.start_node(FOLLOWER)
            await self._catch_up()
            entries = status.last_index - status.snapshot_index
            results.append(
                f"{status.raft_state_bytes / MIB:,.0f} MiB of log, {entries:,} entries to replay"
            )

    async def fill(self) -> None:
        """Replaces the follower with an empty node."""
        async with self._row("fill") as results:
            self._cluster.kill(FOLLOWER)
            shutil.rmtree(self._cluster.data_dir(FOLLOWER))
            await self._wait(LEADER, lambda status: not status.snapshot_taking)
            self._cluster.start_node(FOLLOWER, join=True)
            await self._status(FOLLOWER)
            await self._quorate("member", "rejoin", self._server(FOLLOWER), "--timeout=3600")
            status = await self._catch_up()
            results.append(
                f"{status.last_applied - status.snapshot_index:,} entries after the snapshot"
            )

    async def garbage(self) -> None:
        """Forces the full garbage collection that a node would otherwise reach only after days."""
        async with self._row("garbage"):
            for node in self._cluster.nodes:
                os.kill(self._cluster.pid(node), COLLECT_SIGNAL)
                await asyncio.sleep(POLL_S)
                await self._status(node)

    async def comparison(self) -> None:
        """Makes the leader skip a comparison, so that the repeated round interrupts a snapshot."""
        async with self._row("comparison") as results:
            await self._ask(LEADER, b"QUORATE.SNAPSHOT")
            first = await self._ask(LEADER, b"QUORATE.COMPARE")
            status = await self._wait(LEADER, lambda now: now.comparison.round_index >= first)
            taking = None
            while status.comparison.round_state in {"snapshotting", "left-out"}:
                taking = status.snapshot_taking
                await self._ask(LEADER, b"QUORATE.SNAPSHOT")
                await asyncio.sleep(POLL_S)
                status = await self._status(LEADER)
            digests = set()
            await self._catch_up()
            for node in (LEADER, *self._cluster.nodes):
                done = await self._wait(node, lambda now: now.comparison.round_state != "computing")
                digests.add(done.comparison.digest)
            results.append("equal digests" if len(digests) == 1 else f"digests: {digests}")
            results.append(
                f"the leader's snapshot was at {taking.offset / MIB:,.0f} MiB"
                if taking
                else "no snapshot was interrupted"
            )

    async def backup(self) -> None:
        """Runs `quorate backup`."""
        async with self._row("backup") as results:
            path = self._cluster.directory / "backup.tar"
            await self._quorate("backup", str(path), "--timeout=3600")
            results.append(f"{path.stat().st_size / MIB:,.0f} MiB")
            await asyncio.to_thread(path.unlink)

    async def install(self) -> None:
        """Freezes the follower until it needs a snapshot, which replaces the data in its memory."""
        async with self._row("install") as results:
            self._cluster.pause(FOLLOWER)
            padded, status = 0, await self._status(LEADER)
            while status.raft_state_bytes > padded - SOCKET_BYTES:
                if status.snapshot_taking and padded > status.raft_state_bytes // 2:
                    await asyncio.sleep(POLL_S)
                else:
                    await self._load.pad()
                    padded += PADDING_BYTES
                status = await self._status(LEADER)
            self._cluster.resume(FOLLOWER)
            installed = (await self._catch_up()).snapshot_index
            if installed not in {
                status.snapshot_index,
                (await self._status(LEADER)).snapshot_index,
            }:
                results.append("NOT MEASURED: the follower does not have the leader's snapshot")

    async def expiry(self) -> None:
        """Lets a fifth of the keys expire in the same millisecond."""
        async with self._row("expiry") as results:
            wait_s = 3 + 2 * EXPIRING_SHARE * self._loading_s
            at_ms = (await self._status(LEADER)).date_ms + int(1000 * wait_s)
            await self._load.expire(int(EXPIRING_SHARE * self._keys), at_ms=at_ms)
            await self._wait(LEADER, lambda status: (status.date_ms or 0) > at_ms)
            began, before = time.perf_counter(), None
            while (expired := await self._info(LEADER, "expired_keys")) != before:
                before, took_s = expired, time.perf_counter() - began
                await asyncio.sleep(1)
            results.append(f"{expired:,} keys freed in {took_s:.0f} s")

    async def defragmentation(self) -> None:
        """Runs `MEMORY PURGE` on the leader."""
        async with self._row("defragmentation") as results:
            pid = self._cluster.pid(LEADER)
            before = memory_bytes(pid)
            await self._ask(LEADER, b"MEMORY", b"PURGE")
            await self._wait_for_zero(LEADER, "active_defrag_running")
            sizes = before, memory_bytes(pid, "VmHWM"), memory_bytes(pid)
            results.append(
                "MiB before, at the peak and after: "
                + " / ".join(f"{size / MIB:,.0f}" for size in sizes)
            )

    async def flushall(self) -> None:
        """Deletes all keys, and waits until the nodes have returned the memory."""
        async with self._row("flushall") as results:
            await self._ask(LEADER, b"FLUSHALL")
            await asyncio.sleep(1)
            for node in self._cluster.nodes:
                await self._wait_for_zero(node, "lazyfree_pending_objects")
                await self._ask(node, b"MEMORY", b"PURGE")
            for node in self._cluster.nodes:
                await self._wait_for_zero(node, "active_defrag_running")
            results.append(f"{memory_bytes(self._cluster.pid(LEADER)) / MIB:,.0f} MiB afterwards")

    # ------------------------------------------------------------------ measuring

    @contextlib.asynccontextmanager
    async def _row(self, title: str) -> AsyncIterator[list[str]]:
        """Measures a block, and prints its row with the results that the block has added."""
        cluster, results = self._cluster, []
        began, term = time.perf_counter(), (await self._status(LEADER)).term
        cpu_before_s = {pid: process_cpu_s(pid) for pid in map(cluster.pid, cluster.nodes)}
        for pid in cpu_before_s:
            _reset_peak_memory(pid)
        yield results
        pid = cluster.pid(FOLLOWER)
        cpu_s = process_cpu_s(pid) - cpu_before_s.get(pid, 0)
        stalls = [
            [s for s in read_stalls(cluster, node) if s.end > began] for node in cluster.nodes
        ]
        pauses = [max((min(s.work, s.seconds) for s in own), default=0) for own in stalls]
        collecting = max((min(s.collecting, s.work) for own in stalls for s in own), default=0)
        peak = max(memory_bytes(cluster.pid(node), "VmHWM") for node in cluster.nodes)
        results += [f"{count:,} writes FAILED: {why}" for why, count in self._load.failures.items()]
        self._load.failures.clear()
        print(
            f"| {title} | {time.perf_counter() - began:.0f} | {cpu_s:.1f}",
            " / ".join(f"{pause * 1000:.0f}" for pause in pauses),
            f"{collecting * 1000:.0f} | {(await self._status(LEADER)).term - term}",
            f"{peak / MIB:,.0f} | {'; '.join(results)} |",
            sep=" | ",
            flush=True,
        )

    async def _write_until_snapshot(self) -> float:
        """Waits until the follower starts a snapshot, and returns the log bytes of a write."""
        before, writes, bytes_per_write = await self._catch_up(), self._load.writes, math.nan
        while True:
            await (self._load.burst(self._hurry) if self._hurry else asyncio.sleep(POLL_S))
            status = await self._catch_up(HURRIED_LAG_ENTRIES)
            if status.snapshot_index == before.snapshot_index:
                growth = status.raft_state_bytes - before.raft_state_bytes
                bytes_per_write = growth / max(1, self._load.writes - writes)
            if status.snapshot_taking or status.snapshot_index > before.snapshot_index:
                return bytes_per_write

    # ------------------------------------------------------------------ the nodes

    def _server(self, node: NodeId) -> str:
        return self._cluster.servers[node - 1]

    async def _status(self, node: NodeId) -> NodeStatus:
        return await self._wait(node, lambda _: True)

    async def _wait(self, node: NodeId, is_done: Callable[[NodeStatus], bool]) -> NodeStatus:
        while True:
            if exits := self._cluster.take_exits():
                raise RuntimeError(f"a node has exited: {exits}")
            status = await ask_status(self._server(node), timeout_s=TIMEOUT_S)
            if status is not None and is_done(status):
                return status
            await asyncio.sleep(POLL_S)

    async def _catch_up(self, lag: int = 0) -> NodeStatus:
        """Waits until the follower has caught up, except for `lag` entries; returns its status."""
        while True:
            goal, began = (await self._status(LEADER)).commit_index - lag, time.perf_counter()
            status = await self._wait(FOLLOWER, lambda now, goal=goal: now.last_applied >= goal)
            if time.perf_counter() - began < CAUGHT_UP_S:
                return status

    async def _restore_leader(self) -> None:
        if (await self._status(LEADER)).role != "leader":
            await self._quorate("member", "transfer", str(LEADER))

    async def _ask(self, node: NodeId, *words: bytes) -> object:
        while isinstance(
            reply := await ask(self._server(node), *words, timeout_s=TIMEOUT_S), ErrorReply
        ):
            if reply.code != "TRYAGAIN":
                raise RuntimeError(f"{words}: {reply}")
            await asyncio.sleep(POLL_S)
        return reply

    async def _info(self, node: NodeId, field: str) -> int:
        return int(re.search(rf"\n{field}:(\d+)", (await self._ask(node, b"INFO")).decode())[1])

    async def _wait_for_zero(self, node: NodeId, field: str) -> None:
        while await self._info(node, field):  # noqa: ASYNC110 - another process
            await asyncio.sleep(POLL_S)

    async def _quorate(self, *arguments: str) -> None:
        command = [*self._program, *arguments, "--servers", self._server(LEADER)]
        ended = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
        if ended.returncode != 0:
            raise RuntimeError(f"{arguments}: {ended.stderr}")


def _reset_peak_memory(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--part", nargs="+", default=PARTS, choices=PARTS)
    parser.add_argument("--hurry", type=int, default=0, metavar="WRITES_PER_ENTRY")
    parser.add_argument("--checkout", metavar="VERSION", default=".", help="instead of this one")
    parser.add_argument("--memory", default="16GiB", help="that each node plans for")
    options = parser.parse_args(arguments)
    serve_options = [f"--memory={options.memory}"]
    print(f"{options.keys:,} keys on nodes of {options.memory}")
    if options.hurry:
        serve_options.append(SEPARATE_ENTRIES)
        print(f"Between snapshots, entries of {options.hurry} writes are added at full speed.")
    print(f"\n{format_table(HEADINGS, [])}", flush=True)
    program, watched = program_of(options.checkout), program_of(options.checkout, WATCHED_SERVER)
    with (
        tempfile.TemporaryDirectory(prefix="quorate-large-") as directory,
        LocalCluster.create(
            Path(directory), program=watched, serve_options=serve_options
        ) as cluster,
    ):
        cluster.start()
        run(Benchmark(cluster, program, keys=options.keys, hurry=options.hurry).run(options.part))


if __name__ == "__main__":
    main()
