"""One process of `benchmarks.speed.embedding`: it answers requests, and generates the load.

It also runs in PySyncObj's virtual environment, so it imports nothing from Quorate.
"""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

KEYS = [f"key:{number}" for number in range(1000)]
VALUE = bytes(100)


class Place(NamedTuple):
    """The command line of a member."""

    is_tuned: bool
    style: str
    callers: int
    directory: str
    node: int
    members: dict[int, str]


def read_place() -> Place:
    settings, style, callers, directory, node, *addresses = sys.argv[1:]
    members = dict(enumerate(addresses, 1))
    return Place(
        settings == "tuned", style, int(callers), f"{directory}/{node}", int(node), members
    )


def serve_blocking(store: Callable[[str, bytes], object], leads: Callable[[], bool]) -> None:
    """Answers requests; each caller is a thread."""

    def call_until(end: float) -> list[float]:
        latencies: list[float] = []
        while (began := time.perf_counter()) < end:
            store(KEYS[len(latencies) % len(KEYS)], VALUE)
            latencies.append(time.perf_counter() - began)
        return latencies

    while line := sys.stdin.readline():
        match json.loads(line):
            case ["state"]:
                _answer(leads=leads(), processor_s=time.process_time())
            case ["load", callers, seconds]:
                start = time.perf_counter()
                with ThreadPoolExecutor(callers) as threads:
                    _report(list(threads.map(call_until, [start + seconds] * callers)), start)


async def serve_asyncio(
    store: Callable[[str, bytes], Awaitable[object]], leads: Callable[[], Awaitable[bool]]
) -> None:
    """Answers requests; each caller is a task."""

    async def call_until(end: float) -> list[float]:
        latencies: list[float] = []
        while (began := time.perf_counter()) < end:
            await store(KEYS[len(latencies) % len(KEYS)], VALUE)
            latencies.append(time.perf_counter() - began)
        return latencies

    while line := await asyncio.to_thread(sys.stdin.readline):
        match json.loads(line):
            case ["state"]:
                _answer(leads=await leads(), processor_s=time.process_time())
            case ["load", callers, seconds]:
                start = time.perf_counter()
                _report(await asyncio.gather(*map(call_until, [start + seconds] * callers)), start)


def _report(of_callers: list[list[float]], start: float) -> None:
    seconds = time.perf_counter() - start
    latencies = sorted(latency for each in of_callers for latency in each)
    count = len(latencies)
    _answer(
        count=count,
        rate=count / seconds,
        median_ms=latencies[count // 2] * 1000,
        p99_ms=latencies[count * 99 // 100] * 1000,
    )


def _answer(**figures: float) -> None:
    print(json.dumps(figures), flush=True)
