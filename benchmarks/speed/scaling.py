"""Measures how writes depend on the number of connections, values, keys, sessions and nodes.

    python -m benchmarks.speed.scaling [--seconds 3] [--only NAME ...]

Each table measures one cluster (that of the nodes, one cluster per row) under a load for each row:
writes per second, latency, and the CPU time of all nodes per write. No sample begins while a
node takes a snapshot; `benchmarks.sizes.snapshot` measures those.
"""

import argparse
import asyncio
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import redis
from benchmarks.harness.cluster_watch import MIB, resident_mib
from benchmarks.harness.systems.load import Load, Sample, fill, run_load
from benchmarks.harness.systems.quorate import Quorate

from quorate.protocol.status import NodeStatus

CONNECTIONS = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1000)
VALUE_BYTES = (16, 64, 256, 1024, 4096, 16384, 65536, 262144, 1048576)
KEYS = (10_000, 100_000, 1_000_000, 3_000_000)
LOG_MIB = (16, 64, 256, 1024)
SESSIONS = (1, 100, 1_000, 10_000)
REPLIES_PER_SESSION = 16
"""Each session stores these replies, because its client has not acknowledged them."""
PIPELINE = 500
NODES = (1, 3, 5, 7)
MAX_LOG_BYTES = 256 * 1024 * 1024
LOG_BYTES_PER_WRITE = 120  # about, with values of 64 bytes
POLL_S = 0.2
DIRECTORY = Path("build/run/scaling")
HEADER = """\
| | writes per second | p50, ms | p99, ms | node CPU, µs | MiB |
|---|---|---|---|---|---|"""


def sample(system: Quorate, load: Load, seconds: float) -> Sample:
    """Applies a load for about this time, or until it has written `MAX_LOG_BYTES`."""
    most = MAX_LOG_BYTES // load.value_bytes
    run_load(system, load, seconds=seconds / 8, operations=most // 8)
    wait_for_snapshots(system)
    return run_load(system, load, seconds=seconds, operations=most)


def wait_for_snapshots(system: Quorate) -> None:
    """Waits until no node takes a snapshot."""
    while any(status.snapshot_taking for status in all_statuses(system)):
        time.sleep(POLL_S)


def all_statuses(system: Quorate) -> list[NodeStatus]:
    """Waits until all nodes answer, and returns their statuses."""
    while True:
        statuses = asyncio.run(system.statuses())
        if len(statuses) == len(system.pids):
            return statuses


def row(name: str, value: int, taken: Sample, system: Quorate) -> str:
    p50, p99, _ = taken.percentiles_ms
    memory = max(map(resident_mib, system.pids))
    cells = f"{taken.rate:,.0f} | {p50:.2f} | {p99:.2f} | {taken.server_cpu_us:.1f} | {memory:.0f}"
    return f"| {name}: {value:,} | {cells} |"


def connections(seconds: float) -> Iterator[str]:
    """Number of connections to the leader."""
    with Quorate(DIRECTORY) as system:
        for count in CONNECTIONS:
            taken = sample(system, Load("SET", count), seconds)
            yield row("connections", count, taken, system)


def values(seconds: float) -> Iterator[str]:
    """Bytes of each value, 50 connections."""
    with Quorate(DIRECTORY) as system:
        for size in VALUE_BYTES:
            load = Load("SET", 50, keys=min(10_000, MAX_LOG_BYTES // size), value_bytes=size)
            taken = sample(system, load, seconds)
            yield row("value size in bytes", size, taken, system)


def keys(seconds: float) -> Iterator[str]:
    """Number of existing keys, 50 connections."""
    with Quorate(DIRECTORY) as system:
        for count in KEYS:
            fill(system, keys=count)
            taken = sample(system, Load("SET", 50, keys=count), seconds)
            yield row("keys", count, taken, system)


def log(seconds: float) -> Iterator[str]:
    """MiB of log without snapshots, 50 connections."""
    with Quorate(DIRECTORY, serve_options=("--max-raft-state", "never")) as system:
        for mib in LOG_MIB:
            while (missing := mib * MIB - log_bytes(system)) > 0:
                operations = 1 + missing // LOG_BYTES_PER_WRITE
                run_load(system, Load("SET", 50, pipeline=64), operations=operations)
            taken = sample(system, Load("SET", 50), seconds)
            yield row("MiB of log", mib, taken, system)


def log_bytes(system: Quorate) -> int:
    return max(status.raft_state_bytes for status in all_statuses(system))


def sessions(seconds: float) -> Iterator[str]:
    """Number of sessions with stored replies, 50 connections."""
    with Quorate(DIRECTORY) as system:
        opened = 0
        for count in SESSIONS:
            open_sessions(system, count - opened)
            opened = count
            taken = sample(system, Load("SET", 50), seconds)
            yield row("sessions", count, taken, system)


def open_sessions(system: Quorate, count: int) -> None:
    """Opens sessions, and writes in each."""
    host, _, port = system.servers[0].rpartition(":")
    with redis.Redis(host, int(port)) as client:
        opened = pipeline(client, [("QUORATE.SESSION",)] * count)
        writes = [
            ("ONCE", session, number, 0, "SET", f"session-{session}", number)
            for session in opened
            for number in range(1, REPLIES_PER_SESSION + 1)
        ]
        pipeline(client, writes)


def pipeline(client: redis.Redis, commands: Sequence[tuple[Any, ...]]) -> list[Any]:
    """Sends commands in pipelines, and returns the replies."""
    replies: list[Any] = []
    for begin in range(0, len(commands), PIPELINE):
        with client.pipeline(transaction=False) as some:
            for command in commands[begin : begin + PIPELINE]:
                some.execute_command(*command)  # type: ignore[no-untyped-call]
            replies += some.execute()
    return replies


def nodes(seconds: float) -> Iterator[str]:
    """Number of nodes, 50 connections."""
    for count in NODES:
        with Quorate(DIRECTORY, count) as system:
            taken = sample(system, Load("SET", 50), seconds)
            yield row("nodes", count, taken, system)


MEASUREMENTS = {
    "connections": connections,
    "values": values,
    "keys": keys,
    "log": log,
    "sessions": sessions,
    "nodes": nodes,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each sample")
    parser.add_argument("--only", nargs="*", choices=MEASUREMENTS, default=list(MEASUREMENTS))
    arguments = parser.parse_args()
    for name in arguments.only:
        print(f"\n{MEASUREMENTS[name].__doc__}\n\n{HEADER}")
        for text in MEASUREMENTS[name](arguments.seconds):
            print(text, flush=True)


if __name__ == "__main__":
    main()
