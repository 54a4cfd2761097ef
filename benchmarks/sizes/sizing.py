"""Measures the constants of `docs/operate/deploy/sizing.md` on real nodes, and checks its formulas.

    python -m benchmarks.sizes.sizing [--only constants|check|table]

The check has other sizes, connections and options than the measurements of the constants. Its exit
status is 1 if a node needs a tenth more than a formula says. It needs Linux, and `ss` of iproute2.
"""

import argparse
import asyncio
import os
import random
import shutil
import signal
import sys
import time

from benchmarks.harness.cluster_watch import MIB, disk_mib, wait_until_caught_up
from benchmarks.harness.collection_data import adding
from benchmarks.harness.sizing_constants import measure_constants, new_cluster
from benchmarks.harness.sizing_formulas import Case, typical_rows
from benchmarks.harness.sizing_meters import (
    TIMEOUT_S,
    memory_bytes,
    status_of,
    take_snapshot,
    usage_of,
)
from benchmarks.harness.write_load import run, send_all

from quorate.cli.up.cluster import LocalCluster
from quorate.wire.resp_client import encode_command

VALUE = b"v" * 300
SETS = 50
CASE = Case(
    keys=90_000,
    size=40 + len(VALUE),
    writes=0,  # as many as the machine can do
    connections=300,
    expiring=30_000,
    members=SETS * 1000,
    member_size=16,
    member_memory=117,
    max_raft_state=12 * MIB,
)
WRITES = 100_000
TOLERANCE = 1.1


def write_of(number: int) -> bytes:
    expiry = ("EX", 3600) if number < CASE.expiring else ()
    return encode_command("SET", b"session:%032d" % number, VALUE, *expiry)


async def overwrite(server: str, count: int) -> None:
    numbers = random.Random(1).choices(range(CASE.keys), k=count)
    await send_all(server, map(write_of, numbers), connections=CASE.connections, pipeline=1)


async def fill(server: str) -> None:
    sets = (encode_command(*adding("set", b"set:%d" % n, range(1000))) for n in range(SETS))
    await send_all(server, sets)
    await send_all(server, map(write_of, range(CASE.keys)), pipeline=64)


async def watch_disks(cluster: LocalCluster, sizes: list[float]) -> None:
    while True:
        sizes += (disk_mib(cluster.data_dir(node)) * MIB for node in cluster.running)
        await asyncio.sleep(0.1)


async def check() -> list[tuple[str, float, float]]:
    """Returns rows of a name, the result of its formula, and the measured bytes."""
    async with new_cluster(CASE.nodes, str(CASE.max_raft_state)) as (cluster, leader):
        server = leader.client_address
        follower = next(node for node in cluster.running if node != leader.id)
        disk_sizes: list[float] = []
        watching = asyncio.create_task(watch_disks(cluster, disk_sizes))
        await fill(server)
        snapshot = await take_snapshot(cluster, follower)

        before = [await usage_of(cluster, node) for node in (leader.id, follower)]
        begun = time.perf_counter()
        await overwrite(server, WRITES)
        seconds = time.perf_counter() - begun
        await wait_until_caught_up(cluster, follower, leader.id)
        own = (await usage_of(cluster, leader.id)).since(before[0])
        others = (await usage_of(cluster, follower)).since(before[1])
        usual = max(memory_bytes(cluster.pid(node), "VmHWM") for node in cluster.running)

        os.kill(cluster.pid(follower), signal.SIGSTOP)  # until the log has dropped its next entry
        await overwrite(server, WRITES // 5)
        await take_snapshot(cluster, leader.id)
        os.kill(cluster.pid(follower), signal.SIGCONT)
        async with asyncio.timeout(TIMEOUT_S):
            while (await status_of(cluster, follower)).snapshot_restoring is None:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.02)
        await wait_until_caught_up(cluster, follower, leader.id)
        receiving = memory_bytes(cluster.pid(follower), "VmHWM")
        watching.cancel()
    case = CASE._replace(writes=WRITES / seconds, measured_batches=own.entries / seconds)
    print(f"\n{case.writes:,.0f} writes a second in {case.batches:,.0f} batches")
    print(f"a follower sends {others.sent / own.sent:.1%} of what the leader sends")
    return [
        ("snapshot", case.snapshot, snapshot),
        ("usual memory, at most", case.memory, usual),
        ("memory while it receives a snapshot", case.memory, receiving),
        ("disk space, at most", case.disk_space, max(disk_sizes)),
        ("written to files, a second", case.file_rate, others.written / seconds),
        ("sent by the leader, a second", case.leader_sends, own.sent / seconds),
    ]


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", choices=["constants", "check", "table"])
    only = parser.parse_args().only
    if only != "table" and shutil.which("ss") is None:
        parser.error("`ss` counts the bytes on the network: install iproute2")
    if only in {None, "table"}:
        print(*typical_rows(), "", sep="\n")
    if only in {None, "constants"}:
        await measure_constants()
    if only in {None, "check"}:
        rows = await check()
        print(f"{'':40} {'formula':>14} {'measured':>14} {'share':>6}")
        for name, formula, measured in rows:
            print(f"{name:40} {formula:14,.0f} {measured:14,.0f} {measured / formula:6.0%}")
        if any(measured > TOLERANCE * formula for _, formula, measured in rows):
            sys.exit("a formula gives too little")


if __name__ == "__main__":
    run(main())
