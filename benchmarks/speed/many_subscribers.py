"""Measures what ten thousand subscribers cost behind proxies, beside Redis.

    python -m benchmarks.speed.many_subscribers [--subscribers 10000] [--version VERSION]

All subscribe to one channel, through as many proxies as the limit on open files requires. Another
client uses the first proxy. After a fault, that client publishes a message as soon as it can, and
keeps writing until all subscribers have the message. Each fault gets a new cluster.
"""

import argparse
import contextlib
import math
import os
import resource
import selectors
import signal
import socket
import statistics
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

import redis
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import OUTPUT
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE
from quorate.protocol.addresses import parse_address

DIRECTORY = OUTPUT / "run/many-subscribers"
SUBSCRIBING_AT_ONCE = 250
SPARE_CLIENTS = 200
FILES_PER_CLIENT = 4
SETTLE_S = 3.0
IDLE_S = 10.0
MESSAGES = 9
WRITES = 1_000
GIVE_UP_S = 120.0
FAULTS = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP}

Figures = dict[str, str]


def receive(subscribers: Sequence[socket.socket]) -> None:
    """Waits until each subscriber has received something."""
    with selectors.DefaultSelector() as waiting:
        for each in subscribers:
            waiting.register(each, selectors.EVENT_READ)
        while waiting.get_map():
            if not (ready := waiting.select(GIVE_UP_S)):
                raise TimeoutError(f"{len(waiting.get_map())} subscribers have received nothing")
            for key, _ in ready:
                if not os.read(key.fd, 1_000):
                    raise ConnectionError("a subscriber was disconnected")
                waiting.unregister(key.fileobj)


@contextlib.contextmanager
def subscribed(entrances: Sequence[System], count: int) -> Iterator[list[socket.socket]]:
    with contextlib.ExitStack() as stack:
        subscribers: list[socket.socket] = []
        for number in range(count):
            address = parse_address(entrances[number % len(entrances)].servers[0])
            subscribers.append(stack.enter_context(socket.create_connection(address)))
            subscribers[-1].sendall(b"SUBSCRIBE news\r\n")
            if len(subscribers) % SUBSCRIBING_AT_ONCE == 0 or len(subscribers) == count:
                receive(subscribers[number - number % SUBSCRIBING_AT_ONCE :])
        time.sleep(SETTLE_S)
        yield subscribers


@contextlib.contextmanager
def proxied(count: int, program: Sequence[str]) -> Iterator[tuple[Quorate, list[Proxy]]]:
    each = resource.getrlimit(resource.RLIMIT_NOFILE)[1] // FILES_PER_CLIENT - SPARE_CLIENTS
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Quorate(DIRECTORY, program=program))
        proxies = [Proxy(cluster, program=program) for _ in range(math.ceil(count / each))]
        for number, proxy in enumerate(proxies):
            proxy.directory = DIRECTORY / f"proxy-{number}"
            stack.enter_context(proxy)
        yield cluster, proxies


def connect(system: System) -> redis.Redis:
    return redis.Redis(*parse_address(system.servers[0]))


def set_ms(client: redis.Redis) -> float:
    began = time.perf_counter()
    client.set("key", "value")
    return (time.perf_counter() - began) * 1e3


def measure_calm(systems: Sequence[System], entrances: Sequence[System], count: int) -> Figures:
    """Returns the costs without faults."""

    def cpu_s() -> float:
        return sum(each.cpu_s for each in systems)

    def idle() -> tuple[float, float]:
        before = cpu_s()
        time.sleep(IDLE_S)
        share = (cpu_s() - before) / IDLE_S
        return share, statistics.median(set_ms(client) for _ in range(WRITES))

    with connect(entrances[0]) as client:
        empty_share, empty_ms = idle()
        with subscribed(entrances, count) as subscribers:
            (share, write_ms), times_s = idle(), []
            for _ in range(MESSAGES):
                before = cpu_s()
                client.publish("news", bytes(100))
                receive(subscribers)
                times_s.append(cpu_s() - before)
    return {
        "idle, % of a core": f"{share * 100:.1f}",
        "the same without subscribers": f"{empty_share * 100:.1f}",
        "another client's median SET, ms": f"{write_ms:.2f}",
        "that SET without subscribers, ms": f"{empty_ms:.2f}",
        "CPU time of one message to all, ms": f"{statistics.median(times_s) * 1e3:,.0f}",
    }


def measure_fault(count: int, program: Sequence[str], fault: str) -> Figures:
    with (
        proxied(count, program) as (cluster, proxies),
        subscribed(proxies, count) as subscribers,
        connect(proxies[0]) as client,
        ThreadPoolExecutor() as threads,
    ):
        set_ms(client)
        pid = cluster.pid_at(cluster.servers[0])
        began = time.perf_counter()
        os.kill(pid, FAULTS[fault])
        try:
            client.publish("news", bytes(100))
            receiving, slowest_ms = threads.submit(receive, subscribers), 0.0
            while not receiving.done():
                slowest_ms = max(slowest_ms, set_ms(client))
                time.sleep(0.01)
            receiving.result()
        finally:
            os.kill(pid, signal.SIGKILL)
        return {
            f"leader {fault}: all have resumed after, s": f"{time.perf_counter() - began:.1f}",
            f"leader {fault}: slowest SET meanwhile, ms": f"{slowest_ms:,.0f}",
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--subscribers", type=int, default=10_000)
    parser.add_argument("--version", type=program_of, default=QUORATE, help="a commit or checkout")
    arguments = parser.parse_args()
    count, (_, most_files) = arguments.subscribers, resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with Redis(DIRECTORY) as server:
        with connect(server) as client:
            client.config_set("maxclients", count + SPARE_CLIENTS)
        theirs = measure_calm([server], [server], count)
    with proxied(count, arguments.version) as (cluster, proxies):
        ours = measure_calm([cluster, *proxies], proxies, count)
    for fault in FAULTS:
        ours |= measure_fault(count, arguments.version, fault)
    print(f"{count:,} subscribers, {len(proxies)} proxies\n\n| | Quorate | Redis |\n|---|---|---|")
    for name, figure in ours.items():
        print(f"| {name} | {figure} | {theirs.get(name, '')} |")


if __name__ == "__main__":
    main()
