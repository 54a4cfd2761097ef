"""Holds locks while slow followers make the leader throttle a flood of scripts, and fails over.

    python -m benchmarks.speed.throttling [--cores 0.3 0.1] [--script-ms 40 200] [--locks 100]

Each combination starts three nodes and a proxy with default settings, and takes about a minute.
Both followers are limited to a fraction of a core, while 100 clients of the proxy run one script
after another. A script's time is the leader's CPU time.

Clerks, redis-py and BullMQ hold `--locks` locks each, as `harness/overload/locks.py` describes.
redis-py and BullMQ share the proxy and the user with the flood. Half of the redis-py locks use
RESP2 like the flood, so they also share the proxy's connection to the leader. At the end, the
leader is killed. The flood continues, and the followers stay slow. The failover ends with the
first acknowledged write. BullMQ needs `make install-test-programs`.
"""

import argparse
import asyncio
import contextlib
import itertools
import logging
import os
import sys
from pathlib import Path
from time import perf_counter

import uvloop
from benchmarks.harness.overload.clients import OK, Writers, running
from benchmarks.harness.overload.cpu_limits import CpuLimits
from benchmarks.harness.overload.locks import PATIENCE_S, held_locks
from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import process_cpu_s
from benchmarks.harness.tables import format_table

from quorate.client.connection.ask import ask

CLIENTS = 100
_LAG = "quorate_raft_follower_apply_lag_seconds"


async def script_writes_for(seconds: float, proxy: str, leader_pid: int) -> int:
    """Returns how many writes keep the leader busy for this long."""
    writes, costs = 5_000, []
    with contextlib.closing(Writers(proxy, script_writes=writes, keys=1)) as writers:
        for _ in range(5):
            before = process_cpu_s(leader_pid)
            await writers.request()
            costs.append(process_cpu_s(leader_pid) - before)
    return int(writes * seconds / min(costs))


async def majority_lag_s(leader: str) -> float:
    lines = (await ask(leader, b"QUORATE.METRICS", timeout_s=PATIENCE_S)).decode().splitlines()
    return min(float(line.split()[-1]) for line in lines if line.startswith(_LAG))


async def run(
    nodes: Quorate, proxy: str, limits: CpuLimits, options: argparse.Namespace
) -> list[str]:
    cluster, address = nodes.cluster, nodes.servers[0]
    leader = (await cluster.leader()).id
    followers = [cluster.pid(node) for node in cluster.nodes if node != leader]
    writes = await script_writes_for(options.script_s, proxy, cluster.pid(leader))
    flood = Writers(proxy, script_writes=writes, keys=1_000)
    async with held_locks(nodes.servers, proxy, options.locks) as count_lost:
        for pid in followers:
            limits.set(pid, options.cores)
        async with running(*(flood.repeat() for _ in range(CLIENTS))):
            began, before, lags = perf_counter(), sum(map(process_cpu_s, followers)), []
            while perf_counter() < began + options.seconds:
                await asyncio.sleep(0.25)
                lags.append(await majority_lag_s(address))
            used = (sum(map(process_cpu_s, followers)) - before) / len(followers)
            busy = used / (perf_counter() - began) / options.cores
            lost = (await count_lost()).values()
            codes = [each.code for each in flood.outcomes]
            cluster.kill(leader)
            killed_at = perf_counter()
            async with asyncio.timeout(PATIENCE_S):
                while (await flood.send(b"SET probe 1\r\n")).code != OK:
                    pass
            times = [each.answered_at for each in flood.outcomes if each.code == OK]
            resumed_at = min(each for each in [*times, perf_counter()] if each > killed_at + 0.1)
    return [
        ", ".join(map(str, lost)),
        f"{busy:.2f}",
        f"{codes.count(OK)}, {codes.count(b'UNKNOWN')}",
        f"{max(lags):.1f}, {max(lags[len(lags) // 2 :]):.1f}",
        f"{resumed_at - killed_at:.1f}",
        f"{3 + options.script_s / options.cores:.1f}",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--cores", type=float, nargs="+", default=[0.3, 0.1], help="per follower")
    parser.add_argument("--script-ms", type=int, nargs="+", default=[40, 200])
    parser.add_argument("--locks", type=int, default=100, help="for each application")
    parser.add_argument("--seconds", type=float, default=45, help="before the failover")
    parser.add_argument("--directory", type=Path, default=f"build/run/throttling-{os.getpid()}")
    arguments = parser.parse_args()
    logging.disable()
    rows = []
    for cores, script_ms in itertools.product(arguments.cores, arguments.script_ms):
        options = argparse.Namespace(**vars(arguments) | {"cores": cores})
        options.script_s = script_ms / 1000
        with (
            Quorate(arguments.directory) as nodes,
            Proxy(nodes) as proxy,
            contextlib.closing(CpuLimits()) as limits,
        ):
            figures = uvloop.run(run(nodes, proxy.servers[0], limits, options))
        rows.append([f"{cores:g} cores, {script_ms} ms", *figures])
        print(*rows[-1], sep=" | ", file=sys.stderr)
    columns = ["followers, scripts", "locks lost: Clerk, redis-py, BullMQ", "used / limit"]
    columns += ["scripts: `OK`, `UNKNOWN`", "most lag, in second half, s", "failover, s", "goal, s"]
    print(format_table(columns, rows))


if __name__ == "__main__":
    main()
