"""Measures how thousands of waiting clients of a proxy affect a failover for its other clients.

    python -m benchmarks.speed.blocked_clients [--rounds 3] [--block-s 0]
        [--proxy VERSION] [--nodes VERSION] [CLIENTS ...]

Each blocked client waits in `BRPOP` on a list of its own, while one more client writes through the
same proxy. The leader is killed. The election counts as over when a remaining node, asked directly,
first reports that it leads. The writer goes on until all blocked clients are waiting on a node
again. Each figure is the worst of all rounds.

A proxy accepts one client for every four open files that `ulimit -Hn` allows.
"""

import argparse
import asyncio
import contextlib
import multiprocessing
import re
import resource
import time
from typing import NamedTuple

from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.turns import OUTPUT
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE
from quorate.protocol.addresses import parse_address

HEADER = """\
| blocked clients | first write after the election | slowest later write | errors \
| all are waiting again after |
|---|---|---|---|---|"""
POLL_S = 0.01
WAITING_SHARE = 0.98
"""Some clients are always between two slices of their wait."""
SETTLE_S = 2.0
GIVE_UP_S = 120.0
SPARE_CONNECTIONS = 1_000

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Failover(NamedTuple):
    first_write_s: float
    slowest_write_s: float
    errors: int
    all_waiting_s: float


async def connect(address: str, stack: contextlib.AsyncExitStack) -> Streams:
    reader, writer = await asyncio.open_connection(*parse_address(address))
    stack.callback(writer.close)
    return reader, writer


async def ask(streams: Streams, command: str) -> bytes:
    """Returns a reply that is one line, or a bulk string."""
    reader, writer = streams
    writer.write(command.encode() + b"\r\n")
    line = await reader.readuntil(b"\r\n")
    return await reader.readexactly(int(line[1:]) + 2) if line.startswith(b"$") else line


async def keep_blocking(streams: Streams, key: int, block_s: float) -> None:
    while True:
        await ask(streams, f"BRPOP queue:{key} {block_s}")


def run_clients(address: str, clients: int, block_s: float) -> None:
    """Runs in a process of its own, so that the waiting clients do not delay the writer."""

    async def run() -> None:
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            pacer = await connect(address, stack)
            for key in range(clients):
                tasks.create_task(keep_blocking(await connect(address, stack), key, block_s))
                if key % 20 == 0:
                    await ask(pacer, "INCR n")

    asyncio.run(run())


async def until_leading(nodes: list[Streams]) -> float:
    while True:
        for node in nodes:
            if b"raft_role:leader" in await ask(node, "INFO replication"):
                return time.perf_counter()
        await asyncio.sleep(POLL_S)


async def until_waiting(nodes: list[Streams], clients: int) -> float:
    while True:
        sections = b"".join([await ask(node, "INFO clients") for node in nodes])
        counts = re.findall(rb"^blocked_clients:(\d+)", sections, re.MULTILINE)
        if sum(map(int, counts)) >= WAITING_SHARE * clients:
            return time.perf_counter()
        await asyncio.sleep(10 * POLL_S)


async def fail_over(cluster: Quorate, proxy: Proxy, clients: int) -> Failover:
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(GIVE_UP_S):
        leader, *followers = [await connect(address, stack) for address in cluster.servers]
        writer = await connect(proxy.servers[0], stack)
        await ask(writer, "INCR n")
        await until_waiting([leader, *followers], clients)
        await asyncio.sleep(SETTLE_S)

        await asyncio.to_thread(cluster.kill_leader)
        election, errors = asyncio.create_task(until_leading(followers)), 0
        while not (await ask(writer, "INCR n")).startswith(b":"):
            errors += 1
        written_at, slowest_s = time.perf_counter(), 0.0
        elected_at = await election
        recovery = asyncio.create_task(until_waiting(followers, clients))
        while not recovery.done():
            began_at = time.perf_counter()
            errors += not (await ask(writer, "INCR n")).startswith(b":")
            slowest_s = max(slowest_s, time.perf_counter() - began_at)
            await asyncio.sleep(POLL_S)
        first_write_s = max(0.0, written_at - elected_at)
        return Failover(first_write_s, slowest_s, errors, await recovery - elected_at)


def measure(clients: int, arguments: argparse.Namespace) -> Failover:
    limit = f"--max-connections={clients + SPARE_CONNECTIONS}"
    directory = OUTPUT / "run/blocked-clients"
    with (
        Quorate(directory, serve_options=[limit], program=arguments.nodes) as cluster,
        Proxy(cluster, limit, program=arguments.proxy) as proxy,
    ):
        waiting = multiprocessing.get_context("spawn").Process(
            target=run_clients, args=(proxy.servers[0], clients, arguments.block_s)
        )
        waiting.start()
        try:
            return asyncio.run(fail_over(cluster, proxy, clients))
        finally:
            waiting.kill()
            waiting.join()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("clients", nargs="*", type=int, default=[0, 2000, 4000])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--block-s", type=float, default=0, help="the timeout of each BRPOP")
    parser.add_argument("--nodes", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--proxy", type=program_of, default=QUORATE, help="a commit or a checkout")
    arguments = parser.parse_args()
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    print(HEADER)
    for clients in arguments.clients:
        rounds = [measure(clients, arguments) for _ in range(arguments.rounds)]
        worst = Failover(*map(max, zip(*rounds, strict=True)))
        print(
            f"| {clients:,} | {worst.first_write_s:.2f} s | {worst.slowest_write_s:.2f} s "
            f"| {worst.errors} | {worst.all_waiting_s:.1f} s |",
            flush=True,
        )


if __name__ == "__main__":
    main()
