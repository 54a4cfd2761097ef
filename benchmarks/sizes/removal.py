"""Measures what clients notice while very many keys go at once.

    python -m benchmarks.removal [--keys 1000000]

Three nodes serve 1,000 writes a second, at first undisturbed. Meanwhile

* the keys expire, all in the same millisecond;
* `FLUSHALL` removes three times as many;
* a hash with as many fields is written, saved by snapshots, and removed.

Shown are the latency of the writes, and how long the nodes' event loops were blocked (see
`watched_server`). A stall with little processor time waited for the disk or for a processor.
"""

import argparse
import asyncio
import tempfile
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

from benchmarks.harness.cluster_watch import WATCHED_SERVER, read_stalls
from benchmarks.harness.latency_tables import (
    show_latencies,
    show_latency_header,
    show_stall_header,
    show_stalls,
)
from benchmarks.harness.write_load import WriteLoad, run

from quorate.runtime.clock import wall_clock_ms
from quorate.tools.local_cluster.cluster import LocalCluster
from quorate.wire.resp_client import encode_command

CONNECTIONS = 10
RATE = 1000
AHEAD = 40
"""How many groups of commands are sent before the replies to the first."""
GROUP = 100
SETTLED_S = 4.0
VALUE = b"v" * 100


def pairs(numbers: Iterable[int]) -> list[bytes]:
    return [word for number in numbers for word in (b"%d" % number, VALUE)]


class Benchmark:
    def __init__(self, cluster: LocalCluster, server: str, keys: int) -> None:
        self._cluster = cluster
        self._server = server
        self._keys = keys
        self._load = WriteLoad(server, keys=10_000, value_bytes=len(VALUE))

    async def run(self) -> None:
        await self._load.connect(CONNECTIONS)
        async with self._measured("nothing is removed"):
            await asyncio.sleep(1)
        groups = [range(first, first + GROUP) for first in range(0, self._keys, GROUP)]
        sample = groups[: len(groups) // 10]
        a_tenth_s = await self._send(b"".join(self._expiring(each, 2**50)) for each in sample)
        due_ms = wall_clock_ms() + round(12_000 * a_tenth_s) + 10_000
        await self._send(b"".join(self._expiring(each, due_ms)) for each in groups)
        assert wall_clock_ms() < due_ms - 1000, "the keys have to expire after the last was written"
        await asyncio.sleep((due_ms - wall_clock_ms()) / 1000 - 1)
        async with self._measured(f"{self._keys:,} keys expire"):
            await asyncio.sleep(1)

        for times in range(3):
            await self._send(
                encode_command("MSET", *pairs(n + times * self._keys for n in each))
                for each in groups
            )
        await self._wait_for_snapshots()
        async with self._measured(f"FLUSHALL of {3 * self._keys:,} keys"):
            await self._send([encode_command("FLUSHALL")])

        async with self._measured(f"{self._keys:,} fields are written"):
            await self._send(encode_command("HSET", "hash", *pairs(each)) for each in groups)
        await self._wait_for_snapshots()
        async with self._measured("they are removed"):
            await self._send([encode_command("DEL", "hash")])
        self._load.close()

    async def _wait_for_snapshots(self) -> None:
        """Waits for the snapshots that the filling has caused; `snapshot` measures their cost."""
        for _ in range(2):  # the log that grew during one may cause another
            await asyncio.sleep(1)
            while any(s is None or s.snapshot_taking for s in await self._cluster.statuses()):  # noqa: ASYNC110 - other processes
                await asyncio.sleep(0.2)

    def _expiring(self, numbers: Iterable[int], date_ms: int) -> list[bytes]:
        return [encode_command("SET", b"%d" % n, VALUE, "PXAT", b"%d" % date_ms) for n in numbers]

    async def _send(self, groups: Iterable[bytes]) -> float:
        """Sends groups of commands, waits for all replies, and returns how long it took."""
        begun = time.perf_counter()
        reader, writer = await asyncio.open_connection(*self._server.rsplit(":", 1))
        awaited: list[int] = []
        for group in groups:
            writer.write(group)
            awaited.append(group.count(b"\r\n*") + 1)
            if len(awaited) > AHEAD:
                await self._read_replies(reader, awaited.pop(0))
        await self._read_replies(reader, sum(awaited))
        writer.close()
        return time.perf_counter() - begun

    async def _read_replies(self, reader: asyncio.StreamReader, count: int) -> None:
        for _ in range(count):
            reply = await reader.readline()
            assert reply[:1] in (b"+", b":"), reply

    @asynccontextmanager
    async def _measured(self, title: str) -> AsyncIterator[None]:
        """Measures while the body runs, and for some seconds after it."""
        begun = time.perf_counter()
        self._load.take_sample()
        async with self._load.steady(RATE):
            yield
            await asyncio.sleep(SETTLED_S)
        print(f"\n{title}")
        show_latency_header()
        show_latencies("SET", [*self._load.take_sample().latency])
        show_stall_header()
        for node in self._cluster.running:
            stalls = read_stalls(self._cluster, node)
            show_stalls(f"node {node}", [each for each in stalls if each.end > begun])


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    keys = parser.parse_args().keys
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(Path(directory), program=WATCHED_SERVER) as cluster,
    ):
        cluster.start()
        before = await cluster.wait_until_serving()
        await Benchmark(cluster, before.client_address, keys).run()
        after = await cluster.wait_until_serving()
        print(f"\nelections: {after.term - before.term}")


if __name__ == "__main__":
    run(main())
