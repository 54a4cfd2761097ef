"""Measures what a steady client notices while its node rejects other clients.

    python -m benchmarks.speed.refusals [--rounds 5] [--seconds 1.5]

It starts a secure cluster of its own on the loopback interface. The steady client writes to the
leader on one connection. The other clients come from a second loopback address, and repeat their
requests as fast as the leader lets them. They share the processors with the nodes, so the row
"busy neighbour" shows what a process costs that only computes.
"""

import argparse
import asyncio
import contextlib
import logging
import random
import socket
import statistics
import struct
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import NamedTuple

import uvloop
from benchmarks.harness.systems.load import Load, Sample, percentiles_ms, run_load
from benchmarks.harness.systems.quorate import SecureQuorate
from benchmarks.harness.turns import mean_ratio, wait_until_idle

from quorate.client.connection.ask import ask
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

RAMP_UP_S = 0.3
START_OF_HELLO = b"\x16\x03\x01\x02\x00\x01"
FORBIDDEN = encode_command(b"MGET", *(b"key:%d" % number for number in range(100)))
UNKNOWN = encode_command(b"NO-SUCH-COMMAND", *[b"x" * 100] * 20)


class Others:
    """The other clients of one turn. Each public method is the life of one connection."""

    def __init__(self, system: SecureQuorate, source: str) -> None:
        self.attempts = 0
        self._system = system
        self._source = source

    @contextlib.asynccontextmanager
    async def _connection(
        self, *, has_tls: bool
    ) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        self.attempts += 1
        reader, writer = await asyncio.open_connection(
            *parse_address(self._system.servers[0]),
            local_addr=(self._source, 0),
            ssl=self._system.access.tls if has_tls else None,
        )
        try:
            if not writer.is_closing():  # a reset frees the port at once
                own = writer.get_extra_info("socket")
                own.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            yield reader, writer
        finally:
            writer.transport.abort()

    async def compute(self) -> None:
        sum(range(10_000))

    async def fail_logins(self) -> None:
        async with self._connection(has_tls=True) as (reader, writer):
            while not writer.is_closing():
                writer.write(encode_command(b"AUTH", b"default", b"wrong"))
                await reader.readuntil()
                self.attempts += 1

    async def stall_handshake(self) -> None:
        async with self._connection(has_tls=False) as (reader, writer):
            writer.write(START_OF_HELLO)
            await reader.read()

    async def connect(self) -> None:
        async with self._connection(has_tls=False):
            pass

    async def shake_hands(self) -> None:
        async with self._connection(has_tls=True):
            pass

    async def ask_for_errors(self) -> None:
        async with self._connection(has_tls=True) as (reader, writer):
            writer.write(encode_command(b"AUTH", b"guest", b"guest"))
            assert await reader.readuntil() == b"+OK\r\n"
            while not writer.is_closing():
                writer.write((FORBIDDEN + UNKNOWN) * 8)
                for _ in range(16):
                    assert (await reader.readuntil()).startswith((b"-NOPERM", b"-ERR"))
                    self.attempts += 1


class Disturbance(NamedTuple):
    life: Callable[[Others], Awaitable[None]]
    connections: int


DISTURBANCES = {
    "none": Disturbance(Others.compute, 0),
    "busy neighbour": Disturbance(Others.compute, 1),
    "failed logins, 50 connections": Disturbance(Others.fail_logins, 50),
    "unfinished handshakes, 500 connections": Disturbance(Others.stall_handshake, 500),
    "connections, 20 at a time": Disturbance(Others.connect, 20),
    "whole handshakes, 20 at a time": Disturbance(Others.shake_hands, 20),
    "errors, pipelines of 16": Disturbance(Others.ask_for_errors, 1),
}


class Turn(NamedTuple):
    steady: Sample
    attempts_per_s: float
    login_ms: float


async def take_turn(
    system: SecureQuorate, others: Others, disturbance: Disturbance, seconds: float
) -> Turn:
    async def repeat() -> None:
        while True:
            with contextlib.suppress(OSError, asyncio.IncompleteReadError):  # refused by the node
                await disturbance.life(others)
            await asyncio.sleep(0)

    began_s = time.perf_counter()
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(repeat()) for _ in range(disturbance.connections)]
        await asyncio.sleep(RAMP_UP_S)
        steady = await asyncio.to_thread(run_load, system, Load("SET", 1), seconds=seconds)
        login_s = time.perf_counter()
        await ask(system.servers[0], b"PING", timeout_s=30, access=system.access)
        ended_s = time.perf_counter()
        for task in tasks:
            task.cancel()
    return Turn(steady, others.attempts / (ended_s - began_s), (ended_s - login_s) * 1000)


def print_table(results: dict[str, list[Turn]]) -> None:
    print(
        "| other clients | their attempts per second | steady writes per second | ratio "
        "| p50, p99, p99.9, ms | a new client's first reply, ms |\n|---|---|---|---|---|---|"
    )
    for name, turns in results.items():
        pairs = zip(results["none"], turns, strict=True)
        mean, low, high = mean_ratio([turn.steady.rate / calm.steady.rate for calm, turn in pairs])
        cells = [
            f"{statistics.median(turn.attempts_per_s for turn in turns):,.0f}",
            f"{statistics.median(turn.steady.rate for turn in turns):,.0f}",
            f"{mean:.2f} ({low:.2f} to {high:.2f})",
            ", ".join(f"{each:.2f}" for each in percentiles_ms(turn.steady for turn in turns)),
            f"{statistics.median(turn.login_ms for turn in turns):.0f}",
        ]
        print(f"| {name} | {' | '.join(cells)} |")


def main() -> None:
    logging.getLogger("asyncio").disabled = True  # uvloop reports connections that are cut off
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.5, help="duration of each turn")
    arguments = parser.parse_args()
    if not 2 <= arguments.rounds <= 255:
        sys.exit("give 2 to 255 rounds")
    results: dict[str, list[Turn]] = {name: [] for name in DISTURBANCES}
    with SecureQuorate(Path("build/run/refusals")) as system:
        guest = b"ACL SETUSER guest on >guest +mget ~guest:*"
        uvloop.run(ask(system.servers[0], *guest.split(), timeout_s=30, access=system.access))
        for number in range(arguments.rounds):
            for host, name in enumerate(random.sample([*results], len(results)), start=2):
                system.find_leader()
                wait_until_idle([system])
                others = Others(system, f"127.0.{number}.{host}")  # without earlier failed logins
                turn = take_turn(system, others, DISTURBANCES[name], arguments.seconds)
                results[name].append(uvloop.run(turn))
    print_table(results)


if __name__ == "__main__":
    main()
