"""Measures the memory of sessions and collections beside Redis, and how much data fits a node.

    python -m benchmarks.collection_memory [--members 300000] [--shape WORD ...]

Each row spreads `--members` members over keys of one shape (see `typical_key`). It shows the bytes
per key: the resident memory of a state machine, the size that counts towards `maxmemory`, and
Redis's `used_memory`. The ratio uses the larger of Quorate's two figures. The last column is the
`used_memory` of a Redis whose data just reaches the default `maxmemory` of a 16 GiB node.
"""

import argparse
import multiprocessing
from collections.abc import Iterator
from typing import NamedTuple

import redis
from benchmarks.harness.collection_data import KINDS, LoneMachine, typical_key
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import started

from quorate.node.memory_plan import MemoryPlan
from quorate.runtime.process import resident_bytes

GIB = 2**30
HEADINGS = ("bytes per key", "resident", "counted", "Redis", "ratio", "Redis GiB in a 16 GiB node")
TITLES = {
    "session": "100-byte session with a TTL",
    "hash": "hash of {:,} fields",
    "zset": "sorted set of {:,}",
    "list": "list of {:,}",
    "set": "set of {:,} integers",
}
SIZES = {"hash": (50, 200, 500), "zset": (50, 100), "list": (100,), "set": (100, 500)}


class Shape(NamedTuple):
    kind: str
    size: int

    @property
    def title(self) -> str:
        return TITLES[self.kind].format(self.size)

    def commands(self, keys: int) -> Iterator[list[bytes]]:
        for number in range(keys):
            if self.kind == "session":
                yield [b"SET", b"session:%016d" % number, b"%0100d" % number, b"EX", b"86400"]
            else:
                yield typical_key(self.kind, b"user:%08d" % number, self.size)


SHAPES = [
    Shape("session", 1),
    *(Shape(kind, size) for kind in KINDS for size in (10, *SIZES[kind], 1000)),
]


def in_quorate(shape: Shape, keys: int) -> tuple[int, int]:
    """Returns the resident and the counted bytes. It needs a process of its own."""
    machine, before = LoneMachine(), resident_bytes()
    for words in shape.commands(keys):
        machine.execute(words)
    return resident_bytes() - before, machine.machine.figures(is_entry_open=False).data_bytes


def in_redis(server: str, shape: Shape, keys: int) -> int:
    def used_with(count: int) -> int:
        with redis.from_url(f"redis://{server}") as client:
            pipeline = client.pipeline(transaction=False).flushall()
            for words in shape.commands(count):
                pipeline.execute_command(*words)
            pipeline.info().execute()
        with redis.from_url(f"redis://{server}") as client:  # without the pipeline's buffers
            return client.info("memory")["used_memory"]

    before = used_with(1)  # the first use of a command allocates its latency histogram
    return used_with(1 + keys) - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--members", type=int, default=300_000, help="in all keys of a row")
    parser.add_argument("--shape", nargs="+", default=[""], help="words in the rows to measure")
    options = parser.parse_args()
    max_memory_gib = MemoryPlan(16 * GIB).max_memory / GIB
    with (
        started(Redis) as server,
        redis.from_url(f"redis://{server.servers[0]}") as client,
        multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=1) as pool,
    ):
        client.config_set("appendonly", "no")
        print(f"Redis {server.version()}; maxmemory of a 16 GiB node: {max_memory_gib:.2f} GiB\n")
        print(format_table(HEADINGS, []))
        for shape in SHAPES:
            if any(word in shape.title for word in options.shape):
                keys = max(1, options.members // shape.size)
                resident, counted = pool.apply(in_quorate, (shape, keys))
                theirs = in_redis(server.servers[0], shape, keys)
                sizes = " | ".join(f"{total / keys:,.0f}" for total in (resident, counted, theirs))
                ratio, fits = max(resident, counted) / theirs, max_memory_gib * theirs / counted
                print(f"| {shape.title} | {sizes} | {ratio:.2f} | {fits:.1f} |", flush=True)


if __name__ == "__main__":
    main()
