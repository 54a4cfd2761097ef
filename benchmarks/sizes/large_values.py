"""Many clients write large values at the same time, while another one writes small ones.

    python -m benchmarks.sizes.large_values [--mib 64] [--clients 50] [--keys 4]

Shows the rate, the memory of each node, how long its event loop was blocked, how long the small
writes took, and whether there was an election. On a machine that is busy with other things, try a
longer `--election-timeout-ms`.
"""

import argparse
import asyncio
import tempfile
import time
from pathlib import Path

from benchmarks.harness.cluster_watch import MIB, WATCHED_SERVER, ClusterWatch, read_stalls
from benchmarks.harness.write_load import run

from quorate.cli.up.cluster import LocalCluster
from quorate.client.connection.ask import ask_statuses

STATUS_TIMEOUT_S = 10.0
SMALL_WRITE_PERIOD_S = 0.02


class Client:
    """A connection that writes one value at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def connect(cls, address: str) -> Client:
        return cls(*await asyncio.open_connection(*address.rsplit(":", 1)))

    async def write(self, key: str, value: memoryview) -> None:
        """Sends the value in pieces, so that clients share its memory."""
        header = f"*3\r\n$3\r\nSET\r\n${len(key)}\r\n{key}\r\n${len(value)}\r\n"
        self._writer.write(header.encode())
        for start in range(0, len(value), MIB):
            self._writer.write(value[start : start + MIB])
            await self._writer.drain()
        self._writer.write(b"\r\n")
        reply = await self._reader.readline()
        assert reply == b"+OK\r\n", reply


async def write_small(address: str, times_ms: list[float]) -> None:
    """Writes small values until it is cancelled, and records how long each takes."""
    client = await Client.connect(address)
    while True:
        begun = time.perf_counter()
        await client.write("small", memoryview(b"value"))
        times_ms.append((time.perf_counter() - begun) * 1000)
        await asyncio.sleep(SMALL_WRITE_PERIOD_S)


async def terms(cluster: LocalCluster) -> set[int]:
    """Returns the terms that the nodes are in. Each election begins a new one."""
    statuses = await ask_statuses(cluster.servers, timeout_s=STATUS_TIMEOUT_S)
    return {status.term for status in statuses if status is not None}


async def measure(cluster: LocalCluster, value: memoryview, clients: int, keys: int) -> None:
    servers, term = cluster.servers, await terms(cluster)
    watch, times_ms = ClusterWatch(cluster), list[float]()
    beside = [asyncio.create_task(watch.run())]
    beside.append(asyncio.create_task(write_small(servers[0], times_ms)))
    writers = [await Client.connect(servers[number % len(servers)]) for number in range(clients)]
    begun = time.perf_counter()
    async with asyncio.TaskGroup() as writes:
        for number, writer in enumerate(writers):
            writes.create_task(writer.write(f"key-{number % keys}", value))
    seconds = time.perf_counter() - begun
    for task in beside:
        task.cancel()
    rate = clients * len(value) / MIB / seconds
    print(f"{clients} values of {len(value) // MIB} MiB in {seconds:.0f} s, {rate:.0f} MiB/s")
    times_ms.sort()
    print(f"small writes: p50 {times_ms[len(times_ms) // 2]:.0f} ms, longest {times_ms[-1]:.0f} ms")
    for node, peak in watch.peak_mib.items():
        blocked_ms = 1000 * max((stall.seconds for stall in read_stalls(cluster, node)), default=0)
        print(f"node {node}: memory {peak:,.0f} MiB, event loop blocked for {blocked_ms:.0f} ms")
    print("no election" if await terms(cluster) == term else "there were elections")


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--mib", type=int, default=64)
    parser.add_argument("--clients", type=int, default=50)
    parser.add_argument("--keys", type=int, default=4)
    parser.add_argument("--election-timeout-ms", type=int, default=500)
    arguments = parser.parse_args()
    value = memoryview(bytes(range(256)) * (arguments.mib * MIB // 256))
    options = (
        f"--max-value-bytes={len(value)}",
        f"--election-timeout-ms={arguments.election_timeout_ms}",
    )
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(
            Path(directory) / "cluster", serve_options=options, program=WATCHED_SERVER
        ) as cluster,
    ):
        cluster.start()
        await cluster.wait_until_serving()
        await measure(cluster, value, arguments.clients, arguments.keys)


if __name__ == "__main__":
    run(main())
