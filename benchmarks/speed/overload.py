"""Measures writes through the proxy under overload and with slow nodes, beside their goals.

    python -m benchmarks.speed.overload [SITUATION ...] [--load scripts|plain] [--seconds 12]
    python -m benchmarks.speed.overload return --keys 20000 --absence 10

Each situation starts three nodes and a proxy. Except for `return`, it takes about 30 s per load.

    2x, 5x      Requests arrive at this multiple of the capacity, then at half of the capacity.
    retries     The same as 2x, but each failed request is retried at once, up to twice.
    outage      At half of the capacity, all nodes freeze for 10 s. Each failed request is retried
                at once, until it succeeds.
    failover    At full load, both followers get 30% of the leader's CPU time. The leader is then
                killed. The load continues, and the followers stay slow. There are 8 clients, and a
                script has 2,000 writes, because followers fall behind only with long entries.
    slow-cpu    At full load, one follower gets 10% of its CPU time. Caches and subscribers use
                that follower, directly and through the proxy. The proxy's caches end up on the
                leader, so the throughput is measured once more after the fault.
    slow-disk   The same, but each of the follower's fsyncs takes 200 ms.
    return      At 70% of the capacity, a follower is killed, and restarted after `--absence`. For
                comparison, it is then replaced with an empty node under the same load.

A request is a script with 50 writes, or a pipeline of 32 plain writes. The *capacity* is the
throughput of 64 clients that wait for their replies. Latency is *normal* once, in each half second,
nine of ten requests succeed within twice the earlier 90th percentile plus 50 ms.

Nodes and proxy have default settings, so the proxy waits 2.8 s for these clients. But each node is
limited to a fraction of a core (`--cores`), so that the nodes are the bottleneck. Progress lines
show whether they were: the leader should use its share, and no other process a whole core.
"""

import argparse
import asyncio
import contextlib
import gc
import itertools
import math
import os
import resource
import shutil
import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import NamedTuple

import uvloop
from benchmarks.harness.cluster_watch import wait_until_current
from benchmarks.harness.overload import slow_disk_server
from benchmarks.harness.overload.clients import (
    COUNTER,
    OK,
    VALUE,
    Listeners,
    Outcome,
    Writers,
    running,
)
from benchmarks.harness.overload.cpu_limits import CpuLimits
from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import process_cpu_s
from benchmarks.harness.tables import format_table
from benchmarks.harness.write_load import WriteLoad, percentile

from quorate.cli.up.cluster import QUORATE, poll
from quorate.client.connection.ask import ask
from quorate.raft.configuration import NodeId

QUEUE_S = 3.0
"""After this long, a request has left the proxy's queue."""
OUTAGE_S = 10.0
WINDOW_S = 0.5
PATIENCE_S = 600.0


class Result(NamedTuple):
    measure: str
    goal: str
    value: str
    is_met: bool = True


class Trial:
    """The cluster, proxy and clients for one situation and one load."""

    def __init__(
        self, nodes: Quorate, proxy: Proxy, limits: CpuLimits, options: argparse.Namespace
    ) -> None:
        self.options = options
        self.cluster = nodes.cluster
        self.servers = dict(zip(self.cluster.nodes, self.cluster.servers, strict=True))
        self.leader, *self.followers = sorted(
            self.servers, key=lambda node: self.servers[node] != nodes.servers[0]
        )
        self.proxy = proxy.servers[0]
        self.writers = Writers(self.proxy, script_writes=options.script_writes, keys=options.keys)
        self._proxy_pid = proxy.pids[0]
        self._limits = limits
        self._used_cores: dict[str, float] = {}

    def limit(self, *nodes: NodeId, share: float | None = None) -> None:
        """Limits nodes to `--cores`, or to a share of what the leader used in the last phase."""
        cores = share * self._used_cores["leader"] if share else self.options.cores
        for node in nodes:
            self._limits.set(self.cluster.pid(node), cores)

    def freeze(self) -> None:
        """Stops all nodes until they get another limit."""
        for node in self.cluster.nodes:
            self._limits.set(self.cluster.pid(node), 0)

    async def member(self, *words: str) -> None:
        command = (*QUORATE, "member", *words, f"--servers={self.servers[self.leader]}")
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.DEVNULL)
        assert await process.wait() == 0

    async def count_executed(self) -> int:
        await self.write_once()  # it follows the writes that are still in doubt
        return int(await ask(self.proxy, b"GET", COUNTER, timeout_s=PATIENCE_S))

    async def write_once(self) -> None:
        async with asyncio.timeout(PATIENCE_S):
            while (await self.writers.send(b"SET probe 1\r\n")).code != OK:
                pass

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Prints a progress line with the throughput, and the CPU time of each process."""
        pids = {"leader": self.cluster.pid(self.leader), "proxy": self._proxy_pid}
        pids["generator"] = os.getpid()
        began, before = perf_counter(), {who: process_cpu_s(pid) for who, pid in pids.items()}
        yield
        seconds = perf_counter() - began
        self._used_cores = {who: (process_cpu_s(pids[who]) - before[who]) / seconds for who in pids}
        used = (f"{who} {cores:.2f}" for who, cores in self._used_cores.items())
        rate = self.writers.acknowledged(began, math.inf) / seconds
        print(f"  {name}: {rate:,.0f} requests a second; cores: {', '.join(used)}", file=sys.stderr)

    async def throughput(self, name: str, seconds: float) -> float:
        began = perf_counter()
        with self.phase(name):
            await asyncio.sleep(seconds)
        return self.writers.acknowledged(began, began + seconds) / seconds

    @contextlib.asynccontextmanager
    async def at_full_load(self, unlimited: NodeId | None = None) -> AsyncIterator[float]:
        """Limits the nodes' CPU time, starts the load, and yields the capacity."""
        self.limit(*(node for node in self.cluster.nodes if node != unlimited))
        async with self.writers.at_full_speed(self.options.clients):
            await asyncio.sleep(1)
            yield await self.throughput("capacity", self.options.seconds / 2)

    async def capacity(self) -> float:
        async with self.at_full_load() as capacity:
            return capacity


# ---------------------------------------------------------------------- overload


def latency_s(outcomes: list[Outcome], fraction: float) -> float:
    """Returns a percentile, in which a failed request counts as infinitely slow."""
    times = (each.answered_at - each.sent_at if each.code == OK else math.inf for each in outcomes)
    return percentile(sorted(times), fraction)


def recovery_s(outcomes: list[Outcome], since: float, normal_s: float) -> float:
    """Returns how long it took until latency stayed normal; infinity if it never did."""
    windows = defaultdict(list)
    for each in outcomes:
        if each.sent_at >= since:
            windows[(each.sent_at - since) // WINDOW_S].append(each)
    last_slow = max((n for n in windows if latency_s(windows[n], 0.9) > normal_s), default=-1)
    return math.inf if last_slow == max(windows) else (last_slow + 1) * WINDOW_S


async def overload(trial: Trial, *, factor: int, goal: float, retries: int = 0) -> list[Result]:
    writers, seconds, capacity = trial.writers, trial.options.seconds, await trial.capacity()
    await writers.fill_pool(factor * capacity * QUEUE_S * (1 + retries))
    before = await trial.count_executed()
    writers.outcomes.clear()
    async with asyncio.TaskGroup() as group:
        await writers.offer(group, capacity / 2, 2)
        normal_s, full_at = 2 * latency_s(writers.outcomes, 0.9) + 0.05, perf_counter() + QUEUE_S
        with trial.phase("overload"):
            offered = await writers.offer(group, factor * capacity, seconds, retries)
        ended = perf_counter()
        await writers.offer(group, capacity / 2, trial.options.calm + QUEUE_S * retries, retries)
    in_vain = await trial.count_executed() - before - writers.acknowledged(0, math.inf)
    assert 0 <= in_vain <= sum(each.code == b"UNKNOWN" for each in writers.outcomes), "false reply"
    unknown = in_vain / (in_vain + writers.acknowledged(full_at, ended + QUEUE_S))
    useful = writers.acknowledged(full_at, ended) / (ended - full_at) / capacity
    recovery, reached = recovery_s(writers.outcomes, ended, normal_s), offered / capacity
    return [
        Result("capacity, requests a second", "", f"{capacity:,.0f}"),
        Result("offered / capacity", f"{factor}", f"{reached:.2f}", reached > 0.95 * factor),
        Result("acknowledged / capacity", f"≥ {goal}", f"{useful:.2f}", useful >= goal),
        Result("`UNKNOWN` / executed", "< 5%", f"{unknown:.1%}", unknown < 0.05),
        Result("normal latency after, s", "≤ 5", f"{recovery:.1f}", recovery <= 5),
    ]


async def outage(trial: Trial) -> list[Result]:
    writers, rate = trial.writers, await trial.capacity() / 2
    await writers.fill_pool(rate * (OUTAGE_S + QUEUE_S))
    writers.outcomes.clear()
    async with asyncio.TaskGroup() as group:
        await writers.offer(group, rate, 2)
        normal_s = 2 * latency_s(writers.outcomes, 0.9) + 0.05
        trial.freeze()
        await writers.offer(group, rate, OUTAGE_S, sys.maxsize)
        trial.limit(*trial.cluster.nodes)
        ended = perf_counter()
        with trial.phase("recovery"):
            await writers.offer(group, rate, 2 * OUTAGE_S, sys.maxsize)
    recovery = recovery_s(writers.outcomes, ended, normal_s)
    return [Result("normal latency after, s", "≤ 10", f"{recovery:.1f}", recovery <= 10)]


# ---------------------------------------------------------------------- slow nodes


async def failover(trial: Trial) -> list[Result]:
    async with trial.at_full_load() as capacity:
        trial.limit(*trial.followers, share=0.3)
        rate = await trial.throughput("slow followers", 1.5 * trial.options.seconds)
        trial.cluster.kill((await poll(trial.cluster.leader, PATIENCE_S)).id)
        killed_at = perf_counter()
        await trial.write_once()
        times = [each.answered_at for each in trial.writers.outcomes if each.code == OK]
        times = [killed_at, *(each for each in times if each > killed_at), perf_counter()]
    pause = max(itertools.pairwise(times), key=lambda gap: gap[1] - gap[0])[1] - killed_at
    return [
        Result("throughput before / capacity", "", f"{rate / capacity:.2f}"),
        Result("writes resume after, s", "≤ 3", f"{pause:.1f}", pause <= 3),
        Result("a write sent after the kill takes, s", "", f"{times[-1] - killed_at:.1f}"),
    ]


async def slow_follower(trial: Trial, *, is_disk: bool) -> list[Result]:
    slow, proxied, news = trial.leader, Listeners(), []

    async def publish() -> None:
        while True:
            news.append(await trial.writers.send(Listeners.NEWS, 2))
            await asyncio.sleep(0.1)

    # The proxy pins its listeners to the leader, where they stay after the transfer.
    async with proxied.connected(trial.proxy), Listeners().connected(trial.servers[slow]):
        await trial.member("transfer", str(trial.followers[0]))
        trial.leader = trial.followers[0]
        # With a CPU limit, the follower could lose its caches before it is slowed down.
        async with running(publish()), trial.at_full_load(unlimited=slow) as capacity:
            early_disconnects = proxied.disconnects
            marker = trial.cluster.data_dir(slow).with_name(slow_disk_server.MARKER)
            if is_disk:
                marker.touch()
            else:
                trial.limit(slow, share=0.1)
            slowed_at = perf_counter()
            rate = await trial.throughput("slow follower", trial.options.seconds)
            marker.unlink(missing_ok=True)
            trial.limit(slow)
            later = await trial.throughput("healthy again", trial.options.seconds / 2)
    share = rate / capacity
    outcomes = [each for each in trial.writers.outcomes + news if each.answered_at > slowed_at]
    longest = latency_s(outcomes, 1)
    disconnects = f"{early_disconnects}, {proxied.disconnects - early_disconnects}"
    return [
        Result("throughput / capacity", "≥ 0.9", f"{share:.2f}", share >= 0.9),
        Result("throughput during / after the fault", "", f"{rate / later:.2f}"),
        Result("slowest write, s", "< 1", f"{longest:.2f}", longest < 1),
        Result("listeners that the proxy closed before, during", "", disconnects),
    ]


async def returning_follower(trial: Trial) -> list[Result]:
    cluster, node, options = trial.cluster, trial.followers[0], trial.options

    async def restart(*, is_empty: bool) -> float:
        began = perf_counter()
        cluster.start_node(node, join=is_empty)
        trial.limit(node)
        with trial.phase("filling" if is_empty else "returning"), contextlib.suppress(TimeoutError):
            if is_empty:
                await poll(partial(cluster.status, node), PATIENCE_S)
                await trial.member("rejoin", trial.servers[node], f"--timeout={PATIENCE_S}")
            await wait_until_current(trial.cluster, node, trial.leader, PATIENCE_S)
            return perf_counter() - began
        return math.inf

    await WriteLoad(trial.servers[trial.leader], keys=options.keys, value_bytes=len(VALUE)).fill()
    await wait_for_snapshots(trial)
    capacity = await trial.capacity()
    async with (
        asyncio.TaskGroup() as group,
        running(trial.writers.offer(group, 0.7 * capacity, math.inf)),
    ):
        cluster.kill(node)
        load = await trial.throughput("absent", options.absence) / capacity
        returning = await restart(is_empty=False)
        cluster.kill(node)
        shutil.rmtree(cluster.data_dir(node))
        filling = await restart(is_empty=True)
    ratio = returning / filling
    return [
        Result("load / capacity", "0.7", f"{load:.2f}", load > 0.65),
        Result("current after, s", "", f"{returning:.0f}"),
        Result("an empty node is current after, s", "", f"{filling:.0f}", filling < math.inf),
        Result("ratio of these times", "≤ 2", f"{ratio:.2f}", ratio <= 2),
    ]


async def wait_for_snapshots(trial: Trial) -> None:
    async def are_done() -> bool:
        return all(each and not each.snapshot_taking for each in await trial.cluster.statuses())

    for node in trial.followers:
        await wait_until_current(trial.cluster, node, trial.leader, PATIENCE_S)
    await poll(are_done, PATIENCE_S)


# ---------------------------------------------------------------------- the program


class Situation(NamedTuple):
    run: Callable[[Trial], Awaitable[list[Result]]]
    cores: float = 0.2
    keys: int = 1_000
    clients: int = 64
    script_writes: int = 50


SITUATIONS = {
    "2x": Situation(partial(overload, factor=2, goal=0.7), cores=0.1),
    "5x": Situation(partial(overload, factor=5, goal=0.5), cores=0.1),
    "retries": Situation(partial(overload, factor=2, goal=0.5, retries=2), cores=0.1),
    "outage": Situation(outage, cores=0.1),
    "failover": Situation(failover, cores=0.4, clients=8, script_writes=2_000),
    "slow-cpu": Situation(partial(slow_follower, is_disk=False)),
    "slow-disk": Situation(partial(slow_follower, is_disk=True)),
    "return": Situation(returning_follower, keys=1_000_000),
}
LOADS = ("scripts", "plain")


def measure(name: str, load: str, arguments: argparse.Namespace) -> list[Result]:
    situation, options = SITUATIONS[name], argparse.Namespace(**vars(arguments))
    for option in ("cores", "keys", "clients", "script_writes"):
        setattr(options, option, getattr(arguments, option) or getattr(situation, option))
    if load == "plain":
        options.script_writes = 0
    print(f"{name}, {load}, {options.cores} cores for each node", file=sys.stderr)

    async def run(trial: Trial) -> list[Result]:
        with contextlib.closing(trial.writers):
            return await situation.run(trial)

    gc.collect()
    with (
        Quorate(arguments.directory, program=slow_disk_server.PROGRAM) as nodes,
        Proxy(nodes) as proxy,
        contextlib.closing(CpuLimits()) as limits,
    ):
        return uvloop.run(run(Trial(nodes, proxy, limits, options)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("situations", nargs="*", help=", ".join(SITUATIONS))
    parser.add_argument("--load", choices=LOADS, help="default: both")
    parser.add_argument("--seconds", type=float, default=12, help="of overload or slowness")
    parser.add_argument("--calm", type=float, default=8, help="seconds after an overload")
    parser.add_argument("--absence", type=float, default=120, help="seconds, for return")
    parser.add_argument("--keys", type=int, help="default: a million for return, else 1,000")
    parser.add_argument("--cores", type=float, help="for each node; default: 0.1 to 0.4")
    parser.add_argument("--clients", type=int, help="at full load")
    parser.add_argument("--script-writes", type=int, help="in each script")
    parser.add_argument("--directory", type=Path, default=f"build/run/overload-{os.getpid()}")
    arguments = parser.parse_args()
    if unknown := set(arguments.situations) - set(SITUATIONS):
        parser.error(f"no such situation: {', '.join(sorted(unknown))}")
    if min(arguments.seconds, arguments.calm) <= QUEUE_S:
        parser.error(f"--seconds and --calm must be more than {QUEUE_S:g}")
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    gc.disable()  # with thousands of connections, its pauses would look like latency
    loads, rows = [arguments.load] if arguments.load else LOADS, []
    try:
        for name in arguments.situations or SITUATIONS:
            for results in zip(*(measure(name, load, arguments) for load in loads), strict=True):
                values = [each.value + ("" if each.is_met else " (missed)") for each in results]
                rows.append([f"{name}: {results[0].measure}", results[0].goal, *values])
    finally:
        print(format_table(["situation", "goal", *loads], rows))


if __name__ == "__main__":
    main()
