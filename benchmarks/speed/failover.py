"""Measures the gap in the service after `kill -9` of the leader, and counts needless elections.

    python -m benchmarks.failover [--kills 10] [--minutes 10]

Clerks append without a pause, and the nodes have default settings. The gap is the longest time
without an acknowledgement after the kill. Then the cluster is under full load for some minutes, in
which the leader should not change.
"""

import argparse
import asyncio
import contextlib
import statistics
import subprocess
import tempfile
import time
from itertools import pairwise
from pathlib import Path

from benchmarks.harness.systems.load import Load, generator_command
from benchmarks.harness.systems.system import Protocol
from benchmarks.harness.write_load import run

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.raft.configuration import NodeId
from quorate.tools.local_cluster.cluster import LocalCluster

CLERKS = 8
PAUSE_S = 3.0
DOWN_S = 4.0


class Acknowledgements:
    """The times at which appends were acknowledged."""

    def __init__(self) -> None:
        self.times: list[float] = []

    async def append(self, servers: list[str], key: str) -> None:
        """Appends until it is cancelled."""
        async with AsyncClerk(servers) as clerk:
            while True:
                await clerk.append(key, "x", timeout=60)
                self.times.append(time.perf_counter())

    def longest_gap_s(self, since: float) -> float:
        times = [since, *(moment for moment in self.times if moment > since)]
        return max(after - before for before, after in pairwise(times))


async def gap_after_kill(cluster: LocalCluster, acknowledged: Acknowledgements) -> float:
    """Kills the leader, returns the gap in the service, and starts the node again."""
    leader = await cluster.wait_until_serving()
    await asyncio.sleep(PAUSE_S)
    killed = time.perf_counter()
    cluster.kill(NodeId(leader.id))
    await asyncio.sleep(DOWN_S)
    cluster.start_node(NodeId(leader.id))
    await asyncio.sleep(PAUSE_S)
    return acknowledged.longest_gap_s(killed)


async def measure_gaps(cluster: LocalCluster, kills: int) -> list[float]:
    """Returns the gap after each kill in seconds."""
    acknowledged = Acknowledgements()
    async with asyncio.TaskGroup() as group:
        clerks = [
            group.create_task(acknowledged.append(cluster.servers, f"key-{number}"))
            for number in range(CLERKS)
        ]
        gaps = [await gap_after_kill(cluster, acknowledged) for _ in range(kills)]
        for clerk in clerks:
            clerk.cancel()
    return gaps


async def count_new_terms(cluster: LocalCluster, minutes: float) -> int:
    """Returns how many terms begin under full load."""
    before = await cluster.wait_until_serving()
    load = Load("SET", 50, keys=100_000)
    command = generator_command(Protocol.RESP, [before.client_address], load)
    generator = await asyncio.create_subprocess_exec(
        *command, f"--seconds={minutes * 60}", stdout=subprocess.DEVNULL
    )
    if await generator.wait() != 0:
        print("the load has ended early, because a write has failed")
    return (await cluster.wait_until_serving()).term - before.term


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--minutes", type=float, default=10)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(LocalCluster.create(directory / "cluster"))
        cluster.start()
        gaps = await measure_gaps(cluster, arguments.kills)
        shown = ", ".join(f"{gap * 1000:.0f}" for gap in gaps)
        print(f"gap after kill -9 of the leader: {statistics.median(gaps) * 1000:.0f} ms ({shown})")
        terms = await count_new_terms(cluster, arguments.minutes)
        print(f"elections in {arguments.minutes:g} minutes under full load: {terms}")


if __name__ == "__main__":
    run(main())
