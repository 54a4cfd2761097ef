"""Measures the memory of sessions and collections beside Redis, and how much data fits a node.

    python -m benchmarks.sizes.collection_memory [--members 300000] [--shape WORD ...] [--edges]

Each row spreads `--members` members over keys of one shape (see `typical_key`). It shows the bytes
per key: the resident memory of a state machine, the size that counts towards `maxmemory`, and
Redis's `used_memory`. The ratio uses the larger of Quorate's two figures. The last column is the
`used_memory` of a Redis whose data just reaches the default `maxmemory` of a 16 GiB node.

`--edges` measures only the cases at the edges of the packed form: lists of seven-digit ids,
collections that have shrunk beside those that never grew, and hashes with expiring fields.
"""

import argparse
import multiprocessing
from collections.abc import Iterator
from typing import NamedTuple

import redis
from benchmarks.harness.collection_data import (
    KINDS,
    MEMBERS_PER_COMMAND,
    LoneMachine,
    typical_key,
    typical_member,
)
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
    "ids": "list of {:,} ids",
    "counters": "hash of {:,} counters",
}
REMOVALS = {"hash": b"HDEL", "set": b"SREM", "zset": b"ZREM"}
SIZES = {"hash": (50, 200, 500), "zset": (50, 100), "list": (100,), "set": (100, 500)}


class Shape(NamedTuple):
    kind: str
    size: int
    peak: int = 0
    """The size from which the collection has shrunk, if any."""
    expiring: int = 0
    """How many fields have a time to live."""

    @property
    def title(self) -> str:
        title = TITLES[self.kind].format(self.size)
        title += f", shrunk from {self.peak}" if self.peak else ""
        return title + (f", {self.expiring} expiring" if self.expiring else "")

    def commands(self, keys: int) -> Iterator[list[bytes]]:
        for number in range(keys):
            if self.kind == "session":
                yield [b"SET", b"session:%016d" % number, b"%0100d" % number, b"EX", b"86400"]
            elif self.kind == "ids":
                yield from self._timeline(b"user:%08d" % number)
            else:
                yield from self._collection(b"user:%08d" % number)

    def _timeline(self, key: bytes) -> Iterator[list[bytes]]:
        ids = range(1_000_000, 1_000_000 + (self.peak or self.size))
        for first in range(0, len(ids), MEMBERS_PER_COMMAND):
            yield [b"LPUSH", key, *(b"%d" % n for n in ids[first : first + MEMBERS_PER_COMMAND])]
        if self.peak:
            yield [b"LTRIM", key, b"0", b"%d" % (self.size - 1)]

    def _collection(self, key: bytes) -> Iterator[list[bytes]]:
        count = self.peak or self.size
        if self.kind == "counters":
            names = [typical_member("set", number) for number in range(count)]
            yield [b"HSET", key, *(word for name in names for word in (name, b"42"))]
        else:
            names = [typical_member(self.kind, number) for number in range(count)]
            yield typical_key(self.kind, key, count)
        if self.peak:
            yield [REMOVALS[self.kind], key, *names[self.size :]]
        if count := self.expiring:
            yield [b"HEXPIRE", key, b"86400", b"FIELDS", b"%d" % count, *names[:count]]


EDGES = [
    Shape("ids", 500, peak=520),
    Shape("ids", 1000),
    Shape("ids", 100_000),
    *(
        Shape(kind, size, peak)
        for kind in ("hash", "set", "zset")
        for size, peak in ((400, 0), (400, 520), (500, 520))
    ),
    *(Shape("hash", size, expiring=count) for size in (10, 100) for count in (1, size)),
    Shape("counters", 100, expiring=100),
]
SHAPES = [
    Shape("session", 1),
    *(Shape(kind, size) for kind in KINDS for size in (10, *SIZES[kind], 1000)),
    *EDGES,
]


def in_quorate(shape: Shape, keys: int) -> tuple[int, int]:
    """Returns the resident and the counted bytes. It needs a process of its own."""
    warm = LoneMachine()
    for words in shape._replace(size=min(shape.size, 1000)).commands(1):
        warm.execute(words)  # the first use of a command loads code and allocates buffers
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
    parser.add_argument("--edges", action="store_true", help="only the edges of the packed form")
    options = parser.parse_args()
    max_memory_gib = MemoryPlan(16 * GIB).max_memory / GIB
    residents: dict[Shape, int] = {}
    with (
        started(Redis) as server,
        redis.from_url(f"redis://{server.servers[0]}") as client,
        multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=1) as pool,
    ):
        client.config_set("appendonly", "no")
        print(f"Redis {server.version()}; maxmemory of a 16 GiB node: {max_memory_gib:.2f} GiB\n")
        print(format_table(HEADINGS, []))
        for shape in EDGES if options.edges else SHAPES:
            if any(word in shape.title for word in options.shape):
                keys = max(1, options.members // shape.size)
                resident, counted = pool.apply(in_quorate, (shape, keys))
                theirs = in_redis(server.servers[0], shape, keys)
                sizes = " | ".join(f"{total / keys:,.0f}" for total in (resident, counted, theirs))
                ratio, fits = max(resident, counted) / theirs, max_memory_gib * theirs / counted
                print(f"| {shape.title} | {sizes} | {ratio:.2f} | {fits:.1f} |", flush=True)
                residents[shape] = resident
    print()
    for shape, resident in residents.items():
        if shape.peak and (never_grown := residents.get(shape._replace(peak=0))):
            print(f"{shape.title}: {resident / never_grown:.2f} times one that never grew")


if __name__ == "__main__":
    main()
