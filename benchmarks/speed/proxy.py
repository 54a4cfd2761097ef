"""Measures what `quorate proxy` costs: its CPU time, its latency, and the work of the nodes.

    python -m benchmarks.speed.proxy [--rounds 6] [--seconds 0.5] [--nodes VERSION]
    python -m benchmarks.speed.proxy --against COMMIT|DIRECTORY [--rounds 6] [--seconds 0.5]

Clients use one cluster in alternating turns: directly at its leader, and through a proxy. With
`--against`, the turns alternate between this version's proxy and nodes, and the other version's. A
ratio is that of turns in the same round, with its 95% confidence interval. CPU times are for one
operation. With `QUORATE_COMPILE=0`, both versions are interpreted. Both forms take
`--fsync-delay-ms`.

In the row with writers, only the reads count as operations, but the CPU times include the writes.

In the last two loads, one client opens a connection for each operation, as PHP does for each
request. It waits for each reply before it sends the next command.
"""

import argparse
import contextlib
import socket
import statistics
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import redis
from benchmarks.harness.slow_disk import add_disk_option, slow_down_disk
from benchmarks.harness.systems.load import Load, LoadError, Sample, percentiles_ms, run_load
from benchmarks.harness.systems.program_loads import PROGRAM_LOADS, prepare
from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import OUTPUT, alternate, format_ratio
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command


class Visit(NamedTuple):
    """A load that connects, sends these commands, and closes."""

    commands: tuple[str, ...]
    setup: str = "PING"


LOADS = {
    "`GET`, 1 connection": Load("GET", 1),
    "`GET`, 50 connections": Load("GET", 50),
    "`GET`, 4 connections beside 4 writers": Load("GET", 4, writers=4),
    "`INCR`, 50 connections": Load("INCR", 50),
    "`SET`, 50 connections, pipelines of 16": Load("SET", 50, pipeline=16),
    "`LPUSH` and `BRPOP`, 50 connections": PROGRAM_LOADS["list"],
    "`EVALSHA`, 50 connections": PROGRAM_LOADS["bucket"],
    "connect, `GET`, close": Visit(("GET session",)),
    "connect, `AUTH`, `SELECT`, `GET`, close": Visit(
        ("AUTH web secret", "SELECT 1", "GET session"), "ACL SETUSER web on >secret ~* +@all"
    ),
}
HEADER = """\
| direct / through the proxy | per second | p50, ms | proxy CPU, µs | node CPU, µs \
| node CPU time, ratio |
|---|---|---|---|---|---|"""
VERSIONS_HEADER = """\
| this version / the other | per second | proxy CPU, µs | ratio | total CPU, µs | ratio |
|---|---|---|---|---|---|"""
TRIAL_OPERATIONS = 500


class Turns(NamedTuple):
    """The turns of one system: a cluster, or its proxy."""

    samples: list[Sample]
    nodes_us: list[float]

    @property
    def own_us(self) -> list[float]:
        return [sample.server_cpu_us for sample in self.samples]

    @property
    def rate(self) -> float:
        return statistics.median(sample.rate for sample in self.samples)


def visit(system: System, load: Visit, operations: int) -> Sample:
    address = parse_address(system.servers[0])
    commands = [encode_command(*command.split()) for command in load.commands]
    latencies_us: Counter[int] = Counter()
    began_s, cpu_s, own_cpu_s = time.perf_counter(), system.cpu_s, time.process_time()
    for _ in range(operations):
        connected_s = time.perf_counter()
        with socket.create_connection((address.host, address.port)) as connection:
            for command in commands:
                connection.sendall(command)
                if (reply := connection.recv(1024)) not in {b"+OK\r\n", b"$-1\r\n"}:
                    raise LoadError(f"{system.name}, {load}: {reply!r}")
        latencies_us[round((time.perf_counter() - connected_s) * 1e6)] += 1
    seconds, own_cpu_s = time.perf_counter() - began_s, time.process_time() - own_cpu_s
    return Sample(operations, seconds, latencies_us, system.cpu_s - cpu_s, own_cpu_s)


def run(system: System, load: Load | Visit, operations: int) -> Sample:
    """A number of operations has no warm-up, which would add to the time of the nodes."""
    if isinstance(load, Visit):
        return visit(system, load, operations)
    return run_load(system, load, operations=operations)


def measure(
    clusters: dict[System, Quorate], load: Load | Visit, *, rounds: int, seconds: float
) -> list[Turns]:
    """Returns the turns of two systems. `clusters` gives the nodes of each."""
    for cluster in set(clusters.values()):
        if isinstance(load, Load):
            prepare(cluster, load)
        else:
            with redis.from_url(f"redis://{cluster.servers[0]}") as client:
                client.execute_command(*load.setup.split())
    trial = TRIAL_OPERATIONS * (1 if isinstance(load, Visit) else min(load.connections, 10))
    operations = round(seconds * max(run(system, load, trial).rate for system in clusters))
    nodes_us: dict[System, list[float]] = {system: [] for system in clusters}

    def take_turn(system: System) -> Sample:
        before_s = clusters[system].cpu_s
        sample = run(system, load, operations)
        nodes_us[system].append((clusters[system].cpu_s - before_s) / sample.operations * 1e6)
        return sample

    samples = alternate(list(clusters), take_turn, rounds)
    return list(map(Turns, samples, nodes_us.values(), strict=False))


def medians(*figures: Sequence[float]) -> str:
    return " / ".join(f"{statistics.median(each):,.0f}" for each in figures)


def cost_cells(direct: Turns, proxied: Turns) -> Sequence[str]:
    return (
        f"{direct.rate:,.0f} / {proxied.rate:,.0f}",
        " / ".join(f"{percentiles_ms(each.samples)[0]:.2f}" for each in (direct, proxied)),
        medians(proxied.own_us),
        medians(direct.nodes_us, proxied.nodes_us),
        format_ratio(proxied.nodes_us, direct.nodes_us),
    )


def version_cells(ours: Turns, theirs: Turns) -> Sequence[str]:
    totals = [
        list(map(sum, zip(each.own_us, each.nodes_us, strict=True))) for each in (ours, theirs)
    ]
    return (
        f"{ours.rate:,.0f} / {theirs.rate:,.0f}",
        medians(ours.own_us, theirs.own_us),
        format_ratio(ours.own_us, theirs.own_us),
        medians(*totals),
        format_ratio(*totals),
    )


@contextlib.contextmanager
def started(
    name: str, nodes: Sequence[str], proxy_program: Sequence[str]
) -> Iterator[tuple[Quorate, Proxy]]:
    with (
        Quorate(OUTPUT / "run" / name, program=nodes) as cluster,
        Proxy(cluster, program=proxy_program) as proxy,
    ):
        print(f"nodes: {cluster.version()}; proxy: {proxy.version()}")
        yield cluster, proxy


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=0.5, help="rough duration of a quick turn")
    parser.add_argument("--nodes", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--against", type=program_of, help="a commit or a checkout")
    add_disk_option(parser)
    arguments = parser.parse_args()
    if arguments.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    print(slow_down_disk(arguments.fsync_delay_ms))
    with contextlib.ExitStack() as stack:
        cluster, proxy = stack.enter_context(started("proxy", arguments.nodes, QUORATE))
        clusters, header, cells = {cluster: cluster, proxy: cluster}, HEADER, cost_cells
        if (other := arguments.against) is not None:
            other_cluster, other_proxy = stack.enter_context(started("other-proxy", other, other))
            clusters = {proxy: cluster, other_proxy: other_cluster}
            header, cells = VERSIONS_HEADER, version_cells
        print(f"\n{header}")
        for name, load in LOADS.items():
            turns = measure(clusters, load, rounds=arguments.rounds, seconds=arguments.seconds)
            print(f"| {name} | {' | '.join(cells(*turns))} |", flush=True)


if __name__ == "__main__":
    main()
