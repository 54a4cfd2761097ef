"""Measures how soon thousands of clients that connect at once are served, beside Redis.

    python -m benchmarks.speed.connection_storms [--rounds 3] [--only WORD] [--quorate PROGRAM]

Three nodes and one Redis server take turns. Each new client reads one key and stays connected.
If there is a password, the clients log in first, and come from 40 loopback addresses. A client
whose connection fails connects again at once. One established client writes throughout, and shows
what the others notice. A *busy* server also gets as many pipelined writes as it can take.

All programs share this machine's cores. A ratio is that of turns in the same round, with its 95%
confidence interval. The system's `openssl.cnf` may choose an expensive key exchange. Set
`OPENSSL_CONF=/dev/null` for OpenSSL's default.
"""

import argparse
import asyncio
import contextlib
import multiprocessing
import os
import resource
import socket
import ssl
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from typing import NamedTuple

from benchmarks.harness.storm import join_all, login_of
from benchmarks.harness.systems.load import Load, generator_command
from benchmarks.harness.systems.other_systems import Redis, SecureRedis
from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.quorate import Quorate, SecureQuorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import directory_of, format_ratio, report, wait_until_idle

from quorate.cli.up.cluster import QUORATE
from quorate.client.connection.access import Access
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

RAMP_UP_S = 0.5
BUSY_LOAD = Load("SET", 50, pipeline=100)


class Storm(NamedTuple):
    clients: int
    is_secure: bool = False
    is_busy: bool = True
    has_proxy: bool = False


STORMS = {
    "4,000 TLS clients reconnect": Storm(4000, is_secure=True, is_busy=False),
    "1,000 TLS clients join a busy node": Storm(1000, is_secure=True),
    "1,000 plain clients join a busy node": Storm(1000),
    "1,000 plain clients join a busy proxy": Storm(1000, has_proxy=True),
    "1,000 clients log in at a busy proxy": Storm(1000, is_secure=True, has_proxy=True),
}


class Turn(NamedTuple):
    seconds: float
    served: int
    failed_attempts: int
    cpu_s: float
    latencies_ms: list[float]
    """Those of the established client's writes."""


# ---------------------------------------------------------------------- the established clients


def write_steadily(server: str, access: Access, parent: Connection) -> None:
    """Writes every 10 ms until the parent sends something, and answers with the latencies."""
    link = socket.create_connection(parse_address(server))
    if access.tls is not None:
        link = access.tls.wrap_socket(link)
    for request, _ in login_of(access):
        link.send(request)
        link.recv(1024)
    parent.send(None)
    latencies_ms: list[float] = []
    while not latencies_ms or not parent.poll(0.01):
        began_s = time.perf_counter()
        link.send(encode_command(b"SET", b"steady", b"1"))
        if (reply := link.recv(1024)) != b"+OK\r\n":
            report(f"the established client got {reply!r}")
        latencies_ms.append((time.perf_counter() - began_s) * 1000)
    parent.send(latencies_ms)


@contextlib.contextmanager
def steady_client(server: str, access: Access) -> Iterator[list[float]]:
    """Yields a list that contains the client's latencies once the context has ended."""
    ours, theirs = multiprocessing.Pipe()
    context = multiprocessing.get_context("fork")
    process = context.Process(target=write_steadily, args=(server, access, theirs), daemon=True)
    process.start()
    theirs.close()
    ours.recv()
    latencies_ms: list[float] = []
    yield latencies_ms
    ours.send(None)
    latencies_ms += ours.recv()
    process.join()


@contextlib.contextmanager
def kept_busy(system: System) -> Iterator[None]:
    command = [*generator_command(system.protocol, system.servers[:1], BUSY_LOAD), "--seconds=600"]
    if system.ca is not None:
        command.append(f"--ca={system.ca}")
    password = {b"LOAD_PASSWORD": system.access.password} if system.access.password else {}
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=os.environb | password) as load:
        try:
            time.sleep(RAMP_UP_S)
            yield
            if load.poll() is not None:
                report(f"{system.name} has failed a request of the busy load")
        finally:
            load.kill()


# ---------------------------------------------------------------------- the comparison


def take_turn(system: System, storm: Storm) -> Turn:
    server, tls = system.servers[0], None
    if system.ca is not None:  # checking certificates would make the clients the slower side
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    access = Access(password=system.access.password, tls=tls)
    with contextlib.ExitStack() as stack:
        if storm.is_busy:
            stack.enter_context(kept_busy(system))
        with steady_client(server, access) as latencies_ms:
            began_s, cpu_before_s = time.perf_counter(), system.cpu_s
            served, failed = join_all(server, access, storm.clients, stack)
            seconds, cpu_s = time.perf_counter() - began_s, system.cpu_s - cpu_before_s
    return Turn(seconds, served, failed, cpu_s, latencies_ms)


class PasswordRedis(Redis):
    """With a password but without TLS, like a proxy in front of a secure cluster."""

    name = "Redis alone with a password"
    access = Access(password="benchmark")

    def _prepare_port(self, port: int) -> list[str]:
        return ["--port", str(port), "--requirepass", "benchmark"]


def proxy_of(nodes: Quorate, program: list[str]) -> Proxy:
    options = [f"--tls-dir={nodes.cluster.tls_dir}"] if nodes.is_secure else []
    proxy = Proxy(nodes, *options, program=program)
    proxy.access = Access(password=nodes.access.password)
    return proxy


def term_of(nodes: Quorate) -> int:
    return max(status.term for status in asyncio.run(nodes.statuses()))


def compare(name: str, storm: Storm, program: list[str], rounds: int) -> list[str]:
    """Returns the cells of one row."""
    kind = SecureQuorate if storm.is_secure else Quorate
    has_tls = storm.is_secure and not storm.has_proxy
    with contextlib.ExitStack() as stack:
        ours = nodes = stack.enter_context(kind(directory_of(kind), program=program))
        if storm.has_proxy:
            ours = stack.enter_context(proxy_of(nodes, program))
        redis_kind = SecureRedis if has_tls else PasswordRedis if storm.is_secure else Redis
        redis = stack.enter_context(redis_kind(directory_of(redis_kind)))
        turns: dict[System, list[Turn]] = {ours: [], redis: []}
        first_term = term_of(nodes)
        for number in range(rounds):
            for system in [*turns][:: -1 if number % 2 else 1]:
                system.find_leader()
                wait_until_idle([nodes, *turns])
                turns[system].append(turn := take_turn(system, storm))
                report(
                    f"{name}: {system.name}: {turn.served} clients in {turn.seconds:.2f} s, "
                    f"with {turn.cpu_s:.2f} s of CPU time"
                )
        elections = term_of(nodes) - first_term
    seconds = [[turn.seconds for turn in each] for each in turns.values()]
    latencies = [[ms for turn in each for ms in turn.latencies_ms] for each in turns.values()]
    return [
        " / ".join(f"{statistics.median(each):.2f}" for each in seconds),
        format_ratio(*seconds),
        f"{min(turn.served for turn in turns[ours]):,}",
        f"{sum(turn.failed_attempts for turn in turns[ours]):,}",
        " / ".join(f"{statistics.median(each):.0f}, {max(each):.0f}" for each in latencies),
        f"{elections}",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="measure only the storms with this word")
    parser.add_argument("--quorate", help="the `quorate` command of another checkout")
    arguments = parser.parse_args()
    if arguments.rounds < 2:
        sys.exit("a confidence interval needs two rounds")
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    program = [arguments.quorate] if arguments.quorate else [*QUORATE]
    rows = [
        [name, *compare(name, storm, program, arguments.rounds)]
        for name, storm in STORMS.items()
        if arguments.only in name
    ]
    print(
        "| storm | seconds, Quorate / Redis | ratio | served | failed attempts "
        "| established client, median and longest ms, Quorate / Redis | elections |"
    )
    print("|---|---|---|---|---|---|---|")
    for row in rows:
        print(f"| {' | '.join(row)} |")


if __name__ == "__main__":
    main()
