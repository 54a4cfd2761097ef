"""Measures memory, snapshots, a restart and the longest pauses with a very large stream.

    python -m benchmarks.sizes.streams [--entries 5000000] [--pending 1000000]

An entry has two fields, 41 bytes with their values. The pending entries are spread over ten
consumers of one group. At the end, the largest commands take the stream apart.
"""

import argparse
import asyncio
import tempfile
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import hiredis
from benchmarks.harness.cluster_watch import (
    MIB,
    WATCHED_SERVER,
    ClusterWatch,
    read_stalls,
    resident_mib,
    wait_until_caught_up,
    wait_without_snapshots,
)
from benchmarks.harness.write_load import run

from quorate.cli.up.cluster import LocalCluster
from quorate.wire.resp_client import encode_command

KEY, GROUP = "events", "workers"
CONSUMERS = 10
BATCH = 1_000

Words = tuple[str | int, ...]


class Benchmark:
    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._watch = ClusterWatch(cluster)

    async def run(self, entries: int, pending: int) -> None:
        cluster = self._cluster
        print(f"{'':34} {'seconds':>8} {'pause, ms':>10} {'CPU, ms':>8} {'peak MiB':>9} {'MiB':>6}")
        watching = asyncio.create_task(self._watch.run())
        async with self._step("start"):
            cluster.start()
            await self._connect()
        await self._fill(entries, pending)
        await wait_without_snapshots(self._watch)
        async with self._step("a snapshot of the leader"):
            await self._send([("QUORATE.SNAPSHOT",)])
            await self._watch.wait_for_snapshots(self._leader.id, 1)
        elections = (await cluster.wait_until_serving()).term - self._leader.term
        self._writer.close()
        cluster.kill(*cluster.running)
        async with self._step("restart after a kill of all nodes"):
            cluster.start()
            await self._connect()
        assert await self._send([("XLEN", KEY)]) == entries
        assert (await self._send([("XPENDING", KEY, GROUP)]))[0] == pending
        computed = await self._send([("MEMORY", "USAGE", KEY)])
        await self._take_apart()
        elections += (await cluster.wait_until_serving()).term - self._leader.term
        print(f"computed memory: {computed / MIB:.0f} MiB; needless elections: {elections}")
        watching.cancel()
        self._writer.close()

    async def _connect(self) -> None:
        self._leader = await self._cluster.wait_until_serving()
        host, _, port = self._leader.client_address.rpartition(":")
        self._reader, self._writer = await asyncio.open_connection(host, int(port))

    async def _send(self, calls: Iterable[Words]) -> Any:  # noqa: ANN401 - any reply
        """Sends a pipeline in which nothing may fail, and returns its last reply."""
        requests = [encode_command(*[str(word).encode() for word in words]) for words in calls]
        self._writer.writelines(requests)
        parser, reply = hiredis.Reader(), None
        for _ in requests:
            while (reply := parser.gets()) is False:
                data = await self._reader.read(MIB)
                assert data, "the node has closed the connection"
                parser.feed(data)
            assert not isinstance(reply, hiredis.ReplyError), reply
        return reply

    @asynccontextmanager
    async def _step(self, title: str) -> AsyncIterator[None]:
        """Prints a row, with the longest pause and the largest memory of any node."""
        cluster, begun = self._cluster, time.perf_counter()
        self._watch.reset_peak()
        yield
        for node in cluster.running:
            await wait_until_caught_up(cluster, node, self._leader.id)
        seconds = time.perf_counter() - begun
        stalls = [s for n in cluster.running for s in read_stalls(cluster, n) if s.end > begun]
        pause = max((stall.seconds for stall in stalls), default=0)
        work = max((min(stall.work, stall.seconds) for stall in stalls), default=0)
        mib = max(resident_mib(cluster.pid(node)) for node in cluster.running)
        peak = max([mib, *self._watch.peak_mib.values()])
        figures = f"{seconds:8.1f} {pause * 1e3:10.0f} {work * 1e3:8.0f} {peak:9.0f} {mib:6.0f}"
        print(f"{title:34} {figures}", flush=True)

    async def _fill(self, entries: int, pending: int) -> None:
        await self._send([("XGROUP", "CREATE", KEY, GROUP, 0, "MKSTREAM")])
        async with self._step(f"XADD of {entries:,} entries"):
            for first in range(0, entries, BATCH):
                await self._send(
                    ("XADD", KEY, "*", "event", "order-completed", "order", f"{number:016}")
                    for number in range(first, min(first + BATCH, entries))
                )
        async with self._step(f"XREADGROUP of {pending:,} entries"):
            for first in range(0, pending, BATCH):
                consumer, count = first // BATCH % CONSUMERS, min(BATCH, pending - first)
                options = ("GROUP", GROUP, consumer, "COUNT", count)
                await self._send([("XREADGROUP", *options, "STREAMS", KEY, ">")])

    async def _take_apart(self) -> None:
        steps: list[Words] = [
            ("XRANGE", KEY, "-", "+", "COUNT", 100_000),
            ("XPENDING", KEY, GROUP, "IDLE", 10**9, "-", "+", 1),
            ("XAUTOCLAIM", KEY, GROUP, 0, 0, 0, "COUNT", 10_000),
            ("XGROUP", "DELCONSUMER", KEY, GROUP, 0),
            ("XTRIM", KEY, "MAXLEN", 0),
            ("DEL", KEY),
        ]
        for words in steps:
            title = " ".join(str(word) for word in words if word not in {KEY, GROUP})
            async with self._step(title):
                await self._send([words])


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--entries", type=int, default=5_000_000)
    parser.add_argument("--pending", type=int, default=1_000_000)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(Path(directory), program=WATCHED_SERVER) as cluster,
    ):
        await Benchmark(cluster).run(options.entries, min(options.pending, options.entries))


if __name__ == "__main__":
    run(main())
