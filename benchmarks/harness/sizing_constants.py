"""Measures the constants of `sizing_formulas` on real nodes, each in a new cluster."""

import contextlib
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from pathlib import Path

from benchmarks.harness.cluster_watch import wait_until_caught_up
from benchmarks.harness.collection_data import KINDS, adding
from benchmarks.harness.sizing_meters import TIMEOUT_S, Usage, memory_bytes, take_snapshot, usage_of
from benchmarks.harness.write_load import Samples, key_of, send_all

from quorate.cli.bench.generator import Load
from quorate.cli.up.cluster import LocalCluster
from quorate.protocol.status import NodeStatus
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE
from quorate.wire.resp_client import encode_command

KEY_BYTES = len(key_of(0))
VALUE = b"v" * 64
CONNECTIONS = 800
MEMBERS = 100
GROUP = 100
STEPS = 10


@contextlib.asynccontextmanager
async def new_cluster(
    nodes: int, max_raft_state: str, *, secure: bool = False
) -> AsyncIterator[tuple[LocalCluster, NodeStatus]]:
    """Yields a cluster and its leader, which stays the leader on a busy machine too."""
    options = ("--max-raft-state", max_raft_state, "--election-timeout-ms", "2000")
    options += ("--command-timeout-s", "60")
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(
            Path(directory), nodes=nodes, serve_options=options, secure=secure
        ) as cluster,
    ):
        cluster.start()
        yield cluster, await cluster.wait_until_serving()


def show(name: str, size: float) -> None:
    print(f"{name:68} {size:12,.1f}", flush=True)


async def measure_connections(*, secure: bool) -> None:
    async with new_cluster(1, "64MiB", secure=secure) as (cluster, node):
        before = memory_bytes(node.pid)
        with contextlib.closing(Load(Samples(), timeout_s=TIMEOUT_S)) as load:
            await load.connect(cluster.servers, CONNECTIONS, cluster.access, timeout_s=TIMEOUT_S)
            await load.send_all(_writes(2 * CONNECTIONS))
            each = (memory_bytes(node.pid) - before) / CONNECTIONS
    kind = "with TLS" if secure else "without TLS"
    show(f"memory of an empty node {kind}, MiB", before / 2**20)
    show(f"memory of a connection {kind}", each)


async def _growth(request: Callable[[int], bytes], count: int) -> tuple[float, float]:
    """Returns what a request adds to memory and to the snapshot.

    A snapshot after each step empties the log, so the log takes the same memory in all steps.
    """
    sizes = []
    step = count // STEPS
    async with new_cluster(1, "never") as (cluster, node):
        for first in range(0, count, step):
            requests = map(request, range(first, first + step))
            await send_all(node.client_address, requests, pipeline=32)
            snapshot = await take_snapshot(cluster, node.id)
            sizes.append((memory_bytes(node.pid), snapshot))
    added = count - 2 * step
    memory, snapshot = ((end - then) / added for then, end in zip(sizes[1], sizes[-1], strict=True))
    return memory, snapshot


def _group_of_keys(value: bytes, group: int) -> bytes:
    numbers = range(group * GROUP, (group + 1) * GROUP)
    return encode_command("MSET", *(word for n in numbers for word in (key_of(n), value)))


def _expiring_key(number: int) -> bytes:
    return encode_command("SET", key_of(number), VALUE, "EX", 86_400)


def _collection(kind: str, number: int) -> bytes:
    return encode_command(*adding(kind, key_of(number), range(MEMBERS)))


async def measure_keys() -> None:
    cases = [
        ("64 bytes", partial(_group_of_keys, VALUE), 2_400, GROUP),
        ("1 KiB", partial(_group_of_keys, b"v" * 1024), 400, GROUP),
        ("64 bytes that expires", _expiring_key, 80_000, 1),
    ]
    for name, request, count, keys in cases:
        sizes = await _growth(request, count)
        for place, size in zip(("memory", "snapshot"), sizes, strict=True):
            show(f"{place} of a key of {KEY_BYTES} bytes with a value of {name}", size / keys)


async def measure_members() -> None:
    """`benchmarks.sizes.collection_memory` measures their memory."""
    for kind in KINDS:
        async with new_cluster(1, "64MiB") as (cluster, node):
            await send_all(node.client_address, map(partial(_collection, kind), range(100)))
            size = await take_snapshot(cluster, node.id) / (100 * MEMBERS)
        show(f"snapshot of a member of a {kind}, beyond it", size - (32 if kind == "hash" else 16))


def _writes(count: int) -> Iterator[bytes]:
    return (encode_command("SET", key_of(number % 100), VALUE) for number in range(count))


async def measure_writes() -> None:
    """Measures writes alone and in batches, and solves for the bytes of a write and of a batch."""
    counts = (3_000, 2 * DEFAULT_SEGMENT_SIZE // 88)  # the zeros of two segments are written
    costs: list[dict[str, int]] = []
    batches = []
    async with new_cluster(3, "never") as (cluster, leader):
        follower = next(node for node in cluster.running if node != leader.id)

        async def measured(
            server: str, requests: Iterator[bytes], connections: int
        ) -> tuple[Usage, Usage, int]:
            nodes = (leader.id, follower)
            before = [await usage_of(cluster, node) for node in nodes]
            memory = memory_bytes(leader.pid)
            pipeline = 1 if connections == 1 else 64
            await send_all(server, requests, connections=connections, pipeline=pipeline)
            await wait_until_caught_up(cluster, follower, leader.id)
            after = [await usage_of(cluster, node) for node in nodes]
            return *map(Usage.since, after, before, strict=False), memory_bytes(leader.pid) - memory

        await measured(leader.client_address, _writes(10_000), 10)  # fills the buffers
        for count, connections in zip(counts, (1, 10), strict=True):
            own, others, memory = await measured(leader.client_address, _writes(count), connections)
            batches.append(own.entries)
            costs.append(
                {
                    "log": own.log,
                    "memory of the log": memory,
                    "written to a follower's files": others.written,
                    "sent by the leader to one follower": own.sent // 2,
                    "sent by a follower": others.sent,
                }
            )
        _, forwarding, _ = await measured(cluster.servers[follower - 1], _writes(10_000), 10)
        expiring, _, _ = await measured(
            leader.client_address, map(_expiring_key, range(10_000)), 10
        )
    determinant = counts[0] * batches[1] - counts[1] * batches[0]
    for name in costs[0]:
        alone, batched = (cost[name] for cost in costs)
        of_write = (alone * batches[1] - batched * batches[0]) / determinant
        show(f"{name}, for a write of {KEY_BYTES + len(VALUE)} bytes", of_write)
        show(f"{name}, for a batch", (counts[0] * batched - counts[1] * alone) / determinant)
    show("log, for such a write with EX", expiring.log / 10_000)
    show("sent by a follower, for such a write of its own clients", forwarding.sent / 10_000)


async def measure_constants() -> None:
    for secure in (False, True):
        await measure_connections(secure=secure)
    await measure_keys()
    await measure_members()
    await measure_writes()
