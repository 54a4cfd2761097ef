"""Measures how snapshots of a large state affect the clients of a cluster.

    python -m benchmarks.sizes.snapshot [--keys 1000000] [--seconds 100] [--period 20]

Three nodes run under the writes of 50 connections. `--max-raft-state` is chosen so that each node
takes a snapshot about every `--period` seconds. Measured are:

* the restart of all nodes;
* the latency of writes at half of the highest rate, with and without a snapshot in progress;
* the stalls of the event loops (see `watched_server`);
* the memory before the snapshots, and at the peak;
* how long a follower takes that has missed more than the log holds, at that rate and at full load.
"""

import argparse
import asyncio
import tempfile
import time
from pathlib import Path

from benchmarks.harness.cluster_watch import (
    MIB,
    WATCHED_SERVER,
    ClusterWatch,
    is_within,
    read_stalls,
    resident_mib,
    wait_until_caught_up,
    wait_without_snapshots,
)
from benchmarks.harness.write_load import (
    WriteLoad,
    run,
    show_comparison,
    show_latencies,
    show_latency_header,
    show_stall_header,
    show_stalls,
)

from quorate.cli.up.cluster import LocalCluster
from quorate.cli.up.cluster_file import ClusterFile
from quorate.raft.configuration import NodeId

VALUE_BYTES = 100
CONNECTIONS = 50
PEAK_S = 5.0


class Benchmark:
    def __init__(self, directory: Path, options: argparse.Namespace) -> None:
        self._directory = directory
        self._keys: int = options.keys
        self._period_s: float = options.period
        self._seconds: float = options.seconds

    async def run(self) -> None:
        with LocalCluster.create(self._directory) as cluster:
            rate, bytes_a_write = await self._measure_peak(cluster)
        # After a snapshot, a quarter of the limit remains as log entries.
        bound = round(rate * bytes_a_write * self._period_s / 0.75)
        print(f"load: {rate:,.0f} writes per second; --max-raft-state: {bound / MIB:.1f} MiB")
        file = ClusterFile.load(self._directory)
        assert file is not None
        with LocalCluster(
            self._directory,
            file,
            serve_options=("--max-raft-state", str(bound)),
            program=WATCHED_SERVER,
        ) as cluster:
            begun = time.perf_counter()
            cluster.start()
            leader = await cluster.wait_until_serving()
            took = time.perf_counter() - begun
            print(f"after a kill of all nodes, the cluster serves in {took:.1f} s", flush=True)
            load = WriteLoad(leader.client_address, keys=self._keys, value_bytes=VALUE_BYTES)
            await load.connect(CONNECTIONS)
            watch = ClusterWatch(cluster)
            watching = asyncio.create_task(watch.run())
            await measure_snapshots(cluster, watch, load, rate=rate, seconds=self._seconds)
            for is_steady in (True, False):
                await measure_catch_up(cluster, watch, load, rate if is_steady else None)
            load.close()
            watching.cancel()

    async def _measure_peak(self, cluster: LocalCluster) -> tuple[float, float]:
        """Writes all keys, and returns half of the highest rate and the log bytes of a write."""
        cluster.start()
        leader = await cluster.wait_until_serving()
        load = WriteLoad(leader.client_address, keys=self._keys, value_bytes=VALUE_BYTES)
        begun = time.perf_counter()
        await load.fill()
        print(f"{self._keys:,} keys written in {time.perf_counter() - begun:.1f} s", flush=True)
        await load.connect(CONNECTIONS)
        watch = ClusterWatch(cluster)
        watching = asyncio.create_task(watch.run())
        await wait_without_snapshots(watch)
        before = await cluster.wait_until_serving()
        load.take_sample()
        async with load.closed():
            await asyncio.sleep(PEAK_S)
        sample = load.take_sample()
        after = await cluster.wait_until_serving()
        watching.cancel()
        load.close()
        peak = len(sample.due) / PEAK_S
        print(f"peak: {peak:,.0f} writes per second, {CONNECTIONS} connections", flush=True)
        growth = after.raft_state_bytes - before.raft_state_bytes
        cluster.kill(*cluster.running)
        return peak / 2, max(growth / len(sample.due), 1.2 * VALUE_BYTES)


async def measure_snapshots(
    cluster: LocalCluster, watch: ClusterWatch, load: WriteLoad, *, rate: float, seconds: float
) -> None:
    """Measures latency, stalls and memory at a constant rate of writes."""
    await wait_without_snapshots(watch)
    before = {node: resident_mib(cluster.pid(node)) for node in cluster.running}
    watch.reset_peak()
    load.take_sample()
    start = time.perf_counter()
    async with load.steady(rate):
        await asyncio.sleep(seconds)
    end = time.perf_counter()
    spans = {n: [s for s in own if s.end > start] for n, own in watch.snapshots.items()}
    for node, own in spans.items():
        shown = ", ".join(f"{s.begin - start:.1f} to {s.end - start:.1f}" for s in own)
        print(f"node {node} took snapshots from second {shown}")
    show_comparison(load.take_sample(), [s for own in spans.values() for s in own], start)
    show_stall_header()
    for node in cluster.running:
        stalls = [s for s in read_stalls(cluster, node) if start + 1 < s.end < end]
        within = [s for s in stalls if is_within(s.end, spans[node])]
        show_stalls(f"node {node}, snapshot", within)
        show_stalls(f"node {node}, none", [s for s in stalls if s not in within])
    print("\nmemory, MiB: before, peak, ratio")
    for node, peak in watch.peak_mib.items():
        print(f"  node {node}: {before[node]:.0f}, {peak:.0f}, {peak / before[node]:.2f}")


async def measure_catch_up(
    cluster: LocalCluster, watch: ClusterWatch, load: WriteLoad, rate: float | None
) -> None:
    """Kills a follower, and restarts it when it needs a snapshot; measures until it has caught up.

    A rate of None means full load.
    """
    leader = NodeId((await cluster.wait_until_serving()).id)
    follower = next(node for node in cluster.running if node != leader)
    cluster.kill(follower)
    async with load.closed() if rate is None else load.steady(rate):
        # The first snapshot may have begun before the kill, or keep the entries that the follower
        # needs.
        await watch.wait_for_snapshots(leader, 3)
        load.take_sample()
        begun = time.perf_counter()
        await asyncio.sleep(PEAK_S)
        alone = len(load.take_sample().due) / (time.perf_counter() - begun)
        begun = time.perf_counter()
        cluster.start_node(follower)
        await wait_until_caught_up(cluster, follower, leader)
        took = time.perf_counter() - begun
        sample = load.take_sample()
        ended = time.perf_counter()
        await asyncio.sleep(PEAK_S)
        after = len(load.take_sample().due) / (time.perf_counter() - ended)
    meanwhile = len(sample.due) / took
    kind = "full load" if rate is None else "constant rate"
    print(f"\n{kind}: a restarted follower has caught up after {took:.1f} s")
    print(
        f"  writes per second: {alone:,.0f} before, {meanwhile:,.0f} meanwhile, {after:,.0f} after;"
        f" ratios {meanwhile / alone:.2f} and {meanwhile / after:.2f}"
    )
    show_latency_header()
    show_latencies("meanwhile", list(sample.latency))
    show_stall_header()
    for node in cluster.running:
        show_stalls(f"node {node}", [s for s in read_stalls(cluster, node) if s.end > begun])


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument(
        "--seconds", type=float, default=100.0, help="duration of the constant load"
    )
    parser.add_argument("--period", type=float, default=20.0, help="seconds between snapshots")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="quorate-snapshot-") as directory:
        await Benchmark(Path(directory), options).run()


if __name__ == "__main__":
    run(main())
