"""Measures blocked clients: what idle ones write, how soon a push reaches one, and fairness.

    python -m benchmarks.waiters [--idle 1000] [--jobs 120] [--rate 20]

Jobs are pushed on the leader of three nodes. A job's time runs from sending its `RPUSH` to the
reply of a `BLPOP`, so it includes the commit of the push. Times are medians, and the leader's share
comes first.
"""

import argparse
import asyncio
import statistics
import time
from collections import Counter
from collections.abc import Sequence

import redis.asyncio as redis
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.turns import started

WORKERS_PER_NODE = 4
IDLE_S = 3


def connect(server: str) -> redis.Redis:
    return redis.from_url(f"redis://{server}", socket_timeout=None, max_connections=100_000)


async def total(servers: Sequence[str], field: str) -> int:
    """Returns the sum of a field of `INFO`."""
    count = 0
    for server in servers:
        async with connect(server) as client:
            count += (await client.info())[field]
    return count


async def last_index(cluster: Quorate) -> int:
    return max(status.commit_index for status in await cluster.statuses())


async def measure_idle(cluster: Quorate, count: int) -> None:
    clients, timeouts = [connect(server) for server in cluster.servers], 0

    async def wait(client: redis.Redis) -> None:
        nonlocal timeouts
        while True:
            await client.brpop(["urgent", "default"], timeout=1)
            timeouts += 1

    before = await last_index(cluster)
    waiters = [asyncio.create_task(wait(clients[n % len(clients)])) for n in range(count)]
    while timeouts < IDLE_S * count:
        done, _ = await asyncio.wait(waiters, timeout=0.2)
        for failed in done:
            failed.result()
    entries = await last_index(cluster) - before
    print(f"{count} idle waiters: {entries} entries for {timeouts} timeouts")
    await stop(waiters, clients)


async def measure_jobs(
    cluster: Quorate, name: str, servers: Sequence[str], *, jobs: int, rate: float
) -> None:
    clients = {server: connect(server) for server in servers}
    done: asyncio.Queue[tuple[str, float]] = asyncio.Queue()

    async def work(server: str) -> None:
        while True:
            popped = await clients[server].blpop([name])
            assert popped is not None
            done.put_nowait((server, time.perf_counter() - float(popped[1])))

    workers = [asyncio.create_task(work(server)) for server in [*servers] * WORKERS_PER_NODE]
    attempts = await total(servers, "blocked_attempts")
    async with connect(cluster.servers[0]) as producer:
        await producer.ping()
        pushes_ms: list[float] = []
        for _ in range(jobs):
            await asyncio.sleep(1 / rate)
            began = time.perf_counter()
            await producer.rpush(name, began)
            pushes_ms.append(1000 * (time.perf_counter() - began))
    results = [await done.get() for _ in range(jobs)]
    attempts = await total(servers, "blocked_attempts") - attempts
    times_ms = [1000 * seconds for _, seconds in results]
    counts = Counter(server for server, _ in results)
    shares = ", ".join(f"{counts[server] / jobs:.0%}" for server in servers)
    median_ms, slow_ms = statistics.median(times_ms), statistics.quantiles(times_ms, n=10)[-1]
    times = f"{statistics.median(pushes_ms):.1f} | {median_ms:.1f} | {slow_ms:.1f}"
    print(f"| {name} | {times} | {attempts / jobs:.2f} | {shares} |")
    await stop(workers, [*clients.values()])


async def stop(tasks: list[asyncio.Task[None]], clients: list[redis.Redis]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    for client in clients:
        await client.aclose()


async def measure(cluster: Quorate, *, idle: int, jobs: int, rate: float) -> None:
    servers = cluster.servers
    print("| waiters on | push, ms | job, ms | job, 90 % | attempts per job | shares |")
    print("|---|---|---|---|---|---|")
    for name, some in (("leader", servers[:1]), ("follower", servers[1:2]), ("all", servers)):
        await measure_jobs(cluster, name, some, jobs=jobs, rate=rate)
    await measure_idle(cluster, idle)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--idle", type=int, default=1000, help="number of idle waiters")
    parser.add_argument("--jobs", type=int, default=120)
    parser.add_argument("--rate", type=float, default=20, help="jobs per second")
    options = vars(parser.parse_args())
    with started(Quorate) as cluster:
        assert isinstance(cluster, Quorate)
        asyncio.run(measure(cluster, **options))


if __name__ == "__main__":
    main()
