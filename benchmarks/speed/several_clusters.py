"""Models the throughput of several clusters behind twemproxy, from their leaders' CPU time.

    python -m benchmarks.speed.several_clusters [--rounds 3] [--operations 2000] [--nodes VERSION]

All processes share this machine, so more clusters are not faster here. It measures the CPU
time of the busiest leader, divided by the operations of all clusters. Its inverse is the rate at
which that leader would fill a core: a model, in which disks, the network and all other processes
keep up. A leader that waits for its load makes smaller batches, which lowers the result. Times are
medians.
"""

import argparse
import contextlib
import math
import statistics
from collections.abc import Sequence

from benchmarks.harness.systems.load import Load, fill, run_load
from benchmarks.harness.systems.proxies import Proxy, Twemproxy, find_twemproxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.turns import OUTPUT
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE

CLUSTERS = (1, 2, 4)
LOADS = {
    "`GET`": Load("GET", 50),
    "`INCR`": Load("INCR", 50),
    "`INCR`, pipelines of 16": Load("INCR", 50, pipeline=16),
}
"""The connections are for each cluster."""
HEADER = """\
| per second (model) | 1 cluster | 2 clusters | 4 clusters |
|---|---|---|---|"""


def measure(
    front: Twemproxy,
    clusters: Sequence[Quorate],
    proxies: Sequence[Proxy],
    load: Load,
    operations: int,
) -> tuple[float, float, float]:
    """Returns the µs for each operation of the busiest leader, the busiest proxy and twemproxy."""
    front.find_leader()
    leaders_s = {cluster: cluster.leader_cpu_s for cluster in clusters}
    proxies_s = {proxy: proxy.cpu_s for proxy in proxies}
    sample = run_load(front, load, operations=operations)
    leader_s = max(cluster.leader_cpu_s - before for cluster, before in leaders_s.items())
    proxy_s = max(proxy.cpu_s - before for proxy, before in proxies_s.items())
    scale = 1e6 / sample.operations
    return leader_s * scale, proxy_s * scale, sample.server_cpu_us


def print_rows(name: str, times: Sequence[list[tuple[float, float, float]]]) -> None:
    medians = [list(map(statistics.median, zip(*rounds, strict=True))) for rounds in times]
    rates = (f"{round(1e6 / leader_us, -3):,.0f}" for leader_us, _, _ in medians)
    parts = (" / ".join(f"{us:.1f}" for us in each) for each in medians)
    print(f"| {name} | {' | '.join(rates)} |")
    print(f"| {name}: leader / proxy / twemproxy CPU, µs | {' | '.join(parts)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--operations", type=int, default=2000, help="of a cluster in a round; more with pipelines"
    )
    parser.add_argument(
        "--nodes", type=program_of, default=QUORATE, help="a commit or a checkout; for proxies too"
    )
    arguments = parser.parse_args()
    find_twemproxy()
    folder, program = OUTPUT / "run/several_clusters", arguments.nodes
    with contextlib.ExitStack() as stack:
        start = stack.enter_context
        clusters = [start(Quorate(folder / str(n), program=program)) for n in range(max(CLUSTERS))]
        proxies = [start(Proxy(cluster, program=program)) for cluster in clusters]
        fronts = {n: start(Twemproxy(folder / f"front-{n}", proxies[:n])) for n in CLUSTERS}
        for front in fronts.values():
            fill(front)
        print(f"{clusters[0].version()}; {fronts[1].version()}\n\n{HEADER}")
        for name, load in LOADS.items():
            operations = arguments.operations * math.isqrt(load.pipeline)
            times: dict[int, list[tuple[float, float, float]]] = {n: [] for n in CLUSTERS}
            for n in CLUSTERS * arguments.rounds:
                grown, total = load._replace(connections=n * load.connections), n * operations
                times[n].append(measure(fronts[n], clusters[:n], proxies[:n], grown, total))
            print_rows(name, [*times.values()])


if __name__ == "__main__":
    main()
