"""Measures what `quorate proxy` costs: its processor time, its latency, and the work of the nodes.

    python -m benchmarks.proxy [--rounds 6] [--seconds 0.5] [--nodes VERSION]

Clients use one cluster in alternating turns: directly at its leader, and through a proxy. A ratio
is that of turns in the same round, with its 95 % confidence interval. Processor times are for one
command.
"""

import argparse
import statistics

from benchmarks.harness.systems.load import Load, Sample, fill, percentiles_ms, run_load
from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import OUTPUT, alternate, format_ratio
from benchmarks.harness.versions import program_of

from quorate.tools.local_cluster.cluster import QUORATE

LOADS = {
    "`GET`, 1 connection": Load("GET", 1),
    "`INCR`, 1 connection": Load("INCR", 1),
    "`GET`, 50 connections": Load("GET", 50),
    "`INCR`, 50 connections": Load("INCR", 50),
    "`SET`, 50 connections, pipelines of 16": Load("SET", 50, pipeline=16),
}
HEADER = """\
| direct / through the proxy | per second | p50, ms | µs of the proxy | µs of nodes \
| processor time of the nodes, ratio |
|---|---|---|---|---|---|"""
TRIAL_S = 0.2


def compare(cluster: Quorate, proxy: Proxy, load: Load, *, rounds: int, seconds: float) -> str:
    """Returns the figures of a row."""
    systems = (cluster, proxy)
    rates = {system: run_load(system, load, seconds=TRIAL_S).rate for system in systems}
    nodes_us: dict[System, list[float]] = {system: [] for system in systems}

    def take_turn(system: System) -> Sample:
        before_s = cluster.cpu_s
        # A number of operations has no warm-up, which would add to the time of the nodes.
        sample = run_load(system, load, operations=round(rates[system] * seconds))
        nodes_us[system].append((cluster.cpu_s - before_s) / sample.operations * 1e6)
        return sample

    _, proxied = both = alternate(systems, take_turn, rounds)
    cells = (
        " / ".join(f"{statistics.median(turn.rate for turn in turns):,.0f}" for turns in both),
        " / ".join(f"{percentiles_ms(turns)[0]:.2f}" for turns in both),
        f"{statistics.median(turn.server_cpu_us for turn in proxied):.0f}",
        " / ".join(f"{statistics.median(turns):.0f}" for turns in nodes_us.values()),
        format_ratio(nodes_us[proxy], nodes_us[cluster]),
    )
    return " | ".join(cells)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=0.5, help="rough duration of each turn")
    parser.add_argument("--nodes", type=program_of, default=QUORATE, help="a commit or a checkout")
    arguments = parser.parse_args()
    if arguments.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    with Quorate(OUTPUT / "run/proxy", program=arguments.nodes) as cluster, Proxy(cluster) as proxy:
        fill(cluster)
        print(f"nodes: {cluster.version()}; proxy: {proxy.version()}\n\n{HEADER}")
        for name, load in LOADS.items():
            row = compare(cluster, proxy, load, rounds=arguments.rounds, seconds=arguments.seconds)
            print(f"| {name} | {row} |", flush=True)


if __name__ == "__main__":
    main()
