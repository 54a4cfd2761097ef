"""Measures snapshots, a restart and a new node with a very large collection of each type.

    python -m benchmarks.sizes.large_collections [--members 1000000]

1,000 writes a second add members to the four collections, while one node after the other takes a
snapshot. Then all nodes are killed and started, and at last one is replaced by an empty one.
"""

import argparse
import asyncio
import shutil
import tempfile
import time
from pathlib import Path

from benchmarks.harness.cluster_watch import (
    WATCHED_SERVER,
    ClusterWatch,
    Span,
    is_within,
    read_stalls,
    resident_mib,
    wait_until_caught_up,
    wait_without_snapshots,
)
from benchmarks.harness.collection_data import KINDS, adding, filling
from benchmarks.harness.tables import format_table
from benchmarks.harness.write_load import (
    WriteLoad,
    run,
    show_comparison,
    show_stall_header,
    show_stalls,
)

from quorate.cli.up.cluster import QUORATE, LocalCluster
from quorate.client.connection.ask import ask
from quorate.wire.resp_client import encode_command

RATE = 1000
PAUSE_S = 5.0


class CollectionLoad(WriteLoad):
    """Adds or replaces random members."""

    def _request(self) -> bytes:
        kind = self._rng.choice(KINDS)
        return encode_command(*adding(kind, kind.encode(), [self._rng.randrange(2 * self._keys)]))


def show_memory(title: str, mib: list[float]) -> None:
    print(f"{title}: {', '.join(f'{each:.0f}' for each in mib)} MiB", flush=True)


async def measure_snapshots(cluster: LocalCluster, server: str, members: int) -> dict[str, str]:
    watch, load = ClusterWatch(cluster), CollectionLoad(server, keys=members, value_bytes=0)
    watching = asyncio.create_task(watch.run())
    await wait_without_snapshots(watch)
    await load.connect(10)
    begun = time.perf_counter()
    async with load.steady(RATE):
        for member in cluster.members:
            await asyncio.sleep(PAUSE_S)
            await ask(member.client, b"QUORATE.SNAPSHOT", timeout_s=5)
            await watch.wait_for_snapshots(member.id, 1)
    load.close()
    watching.cancel()
    spans: list[Span] = [own[-1] for own in watch.snapshots.values()]
    print(f"snapshots took {', '.join(f'{span.end - span.begin:.1f}' for span in spans)} s")
    show_memory("peak memory", [*watch.peak_mib.values()])
    show_comparison(load.take_sample(), spans, begun)
    show_stall_header()
    for node, span in zip(watch.snapshots, spans, strict=True):
        stalls = [each for each in read_stalls(cluster, node) if is_within(each.end, [span])]
        show_stalls(f"node {node}, snapshot", stalls)
    return {
        "peak memory of a node": f"{max(watch.peak_mib.values()):,.0f} MiB",
        "a snapshot": f"{max(span.end - span.begin for span in spans):.1f} s",
    }


async def measure_restart(cluster: LocalCluster) -> float:
    cluster.kill(*cluster.running)
    begun = time.perf_counter()
    cluster.start()
    leader = await cluster.wait_until_serving()
    seconds = time.perf_counter() - begun
    for node in cluster.running:
        await wait_until_caught_up(cluster, node, leader.id)
    show_memory("after a restart", [resident_mib(cluster.pid(node)) for node in cluster.running])
    return seconds


async def measure_new_node(cluster: LocalCluster) -> float:
    leader = await cluster.wait_until_serving()
    new = next(member for member in cluster.members if member.id != leader.id)
    cluster.kill(new.id)
    shutil.rmtree(cluster.data_dir(new.id))
    begun = time.perf_counter()
    cluster.start_node(new.id, join=True)
    while None in await cluster.statuses():  # noqa: ASYNC110 - another process
        await asyncio.sleep(0.1)
    command = (*QUORATE, "member", "rejoin", new.client, "--servers", leader.client_address)
    rejoin = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.DEVNULL)
    assert await rejoin.wait() == 0
    await wait_until_caught_up(cluster, new.id, leader.id)
    seconds = time.perf_counter() - begun
    show_memory("the new node", [resident_mib(cluster.pid(new.id))])
    return seconds


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--members", type=int, default=1_000_000)
    members = parser.parse_args().members
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(Path(directory), program=WATCHED_SERVER) as cluster,
    ):
        cluster.start()
        leader = await cluster.wait_until_serving()
        for kind in KINDS:
            for words in filling(kind, kind.encode(), members):
                assert isinstance(await ask(leader.client_address, *words, timeout_s=10), int)
        show_stall_header()
        for node in cluster.running:
            show_stalls(f"node {node}, filling", read_stalls(cluster, node))
        figures = await measure_snapshots(cluster, leader.client_address, members)
        print(f"elections: {(await cluster.wait_until_serving()).term - leader.term}")
        figures["a restart of all nodes"] = f"{await measure_restart(cluster):.1f} s"
        figures["filling an empty node"] = f"{await measure_new_node(cluster):.1f} s"
    print(f"\n{format_table(['', 'result'], figures.items())}")


if __name__ == "__main__":
    run(main())
