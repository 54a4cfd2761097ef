"""Measures a follower with very many subscribers: its memory, subscribing, and delivery.

    python -m benchmarks.sizes.subscribers [--subscribers 10000] [--messages 5] [--burst 100000]

All subscribe to one channel together. Then single messages are published through the leader, each
timed until the last subscriber has it. At the end all but ten leave, and a script publishes a burst
in one entry. One process plays all subscribers, and its own time is part of the results.
"""

import argparse
import asyncio
import resource
import statistics
import tempfile
import time
from pathlib import Path

from benchmarks.harness.cluster_watch import WATCHED_SERVER, read_stalls, resident_mib
from benchmarks.harness.sizing_meters import status_of
from benchmarks.harness.write_load import run

from quorate.cli.up.cluster import LocalCluster
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_reply import encode_push, encode_reply

PAYLOAD = bytes(100)
CONFIRMATION = encode_push([b"subscribe", b"news", 1], 2)
MESSAGE = encode_push([b"message", b"news", PAYLOAD], 2)
BURST = b"for _ = 1, ARGV[1] do redis.call('publish', 'news', ARGV[2]) end"
STAYING = 10
LEAVING_PERIOD_S = 0.01
"""A hundred subscribers leave in this time."""
SPARE_CONNECTIONS = 100


class Audience(asyncio.Protocol):
    """Counts the bytes that all subscribers receive."""

    def __init__(self) -> None:
        self.transports: list[asyncio.Transport] = []
        self._missing = 0
        self._complete = asyncio.Event()
        self._was_disconnected = False

    async def connect(self, address: str, count: int) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(count):
            transport, _ = await loop.create_connection(lambda: self, *parse_address(address))
            self.transports.append(transport)

    def data_received(self, data: bytes) -> None:
        self._missing -= len(data)
        if self._missing <= 0:
            self._complete.set()

    def eof_received(self) -> None:
        self._was_disconnected = True
        self._complete.set()

    async def time_until_each_has(self, size: int) -> float:
        """Returns the milliseconds until each subscriber has received this many more bytes."""
        begun, self._missing = time.perf_counter(), size * len(self.transports)
        if not self._was_disconnected:
            self._complete.clear()
        await asyncio.wait_for(self._complete.wait(), 60)
        if self._was_disconnected:
            raise ConnectionError("the node has disconnected a subscriber")
        return (time.perf_counter() - begun) * 1000


async def measure(cluster: LocalCluster, subscribers: int, messages: int, burst: int) -> None:
    statuses = [await status_of(cluster, node) for node in cluster.running]
    leader = next(each for each in statuses if each.role == "leader")
    follower = next(each for each in statuses if each is not leader)
    _, publisher = await asyncio.open_connection(*parse_address(leader.client_address))
    audience, empty_mib = Audience(), resident_mib(follower.pid)
    await audience.connect(follower.client_address, subscribers)
    before = await status_of(cluster, follower.id)
    connected_mib = resident_mib(follower.pid)
    for transport in audience.transports:
        transport.write(encode_reply([b"SUBSCRIBE", b"news"], 2))
    time_ms = await audience.time_until_each_has(len(CONFIRMATION))
    entries = (await status_of(cluster, follower.id)).commit_index - before.commit_index
    print(f"{subscribers:,} subscribe in {time_ms:.0f} ms, with {entries} entries")
    subscribed_mib = resident_mib(follower.pid)
    print(f"memory: {connected_mib - empty_mib:.0f} MiB for the connections, ", end="")
    print(f"{subscribed_mib - connected_mib:.0f} MiB more once they have subscribed")
    times_ms = []
    for _ in range(messages):
        publisher.write(encode_reply([b"PUBLISH", b"news", PAYLOAD], 2))
        times_ms.append(await audience.time_until_each_has(len(MESSAGE)))
    print(f"from PUBLISH to the last subscriber: median {statistics.median(times_ms):.0f} ms")
    while len(audience.transports) > STAYING:
        audience.transports.pop().close()
        await asyncio.sleep(LEAVING_PERIOD_S if len(audience.transports) % 100 == 0 else 0)
    publisher.write(encode_reply([b"EVAL", BURST, b"0", b"%d" % burst, PAYLOAD], 2))
    time_ms = await audience.time_until_each_has(burst * len(MESSAGE))
    print(f"{burst:,} messages of one script reach {STAYING} subscribers in {time_ms:.0f} ms")
    stalls = read_stalls(cluster, follower.id)
    work_ms = 1000 * max((stall.work for stall in stalls), default=0)
    print(f"the event loop was blocked by at most {work_ms:.0f} ms of work")
    is_stable = (await status_of(cluster, follower.id)).term == follower.term
    print("no election" if is_stable else "there were elections")


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--subscribers", type=int, default=10_000)
    parser.add_argument("--messages", type=int, default=5)
    parser.add_argument("--burst", type=int, default=100_000)
    arguments = parser.parse_args()
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    options = (f"--max-connections={arguments.subscribers + SPARE_CONNECTIONS}",)
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(
            Path(directory) / "cluster", serve_options=options, program=WATCHED_SERVER
        ) as cluster,
    ):
        cluster.start()
        await cluster.wait_until_serving()
        await measure(cluster, arguments.subscribers, arguments.messages, arguments.burst)


if __name__ == "__main__":
    run(main())
