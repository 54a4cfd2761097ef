"""Fills a node and deletes most of it, in generated lives, and checks that its process follows.

    python -m benchmarks.sizes.memory_lives [--first-seed 1] [--lives 3] [--batches 12]
        [--memory-mib 256]

Each batch draws a type, a size, a number of members for each key, a share of survivors and a way of
removal. It fills the node to 90% of its default `maxmemory`, and the next one follows at once. A
life passes if

* the process never had more than its memory;
* a minute after the last deletion, it is at most twice as large as after a restart from a snapshot;
* no pause of its event loop took more than 100 ms of CPU time, whatever its cause was.
"""

import argparse
import asyncio
import random
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from pathlib import Path
from typing import Any

import redis
from benchmarks.harness.cluster_watch import MIB, WATCHED_SERVER, read_stalls

from quorate.cli.up.cluster import LocalCluster
from quorate.raft.configuration import NodeId

KEY_KINDS = ("string", "appended", "expiring", "evicted")
MEMBER_KINDS = ("hash", "expiring fields", "set", "sorted set", "list", "stream")
LONGEST_PAUSE_S = 0.1
REQUEST_BYTES = 100_000
DAY_MS = 86_400_000
NODE = NodeId(1)

Call = tuple[str | bytes | int, ...]


class Batch:
    """Numbered items of one kind: keys, or members of collections."""

    def __init__(self, number: int, rng: random.Random, kinds: list[str]) -> None:
        self.kind = rng.choice(kinds)
        self.size = rng.choice(
            [*(rng.randrange(10, 480) for _ in range(3)), 2 ** rng.randrange(9, 16)]
        )
        self.members = 1 if self.kind in KEY_KINDS else rng.choice((4, 40, 300, 5000, 10**9))
        self.one_in = rng.choice((5, 20, 20, 200))
        self.removes_keys = self.members <= 300 and rng.random() < 0.5
        self.is_shuffled = rng.random() < 0.5
        self.at_once = max(1, min(500, REQUEST_BYTES // self.size))
        self._spread = rng.choice((1, 1, self.size))
        self._number = number
        self._seed = rng.random()

    def __str__(self) -> str:
        members = "all" if self.members > 5000 else self.members
        unit = "keys" if self.removes_keys else "items"
        return f"{self.kind}, {self.size} bytes, {members} per key, 1/{self.one_in} of {unit} stay"

    def _key(self, item: int) -> str:
        return f"{self._number}:{item // self.members}"

    def _value(self, item: int) -> bytes:
        return (b"%d" % item).ljust(self.size + item * 7919 % self._spread)

    def additions(self, items: range) -> Iterator[Call]:
        if self.kind == "string":
            yield "MSET", *(word for n in items for word in (self._key(n), self._value(n)))
            return
        for key, group in groupby(items, self._key):
            yield from self._add(key, {n: self._value(n) for n in group})

    def _add(self, key: str, values: dict[int, bytes]) -> Iterator[Call]:
        pairs = [word for n, value in values.items() for word in (b"%d" % n, value)]
        match self.kind:
            case "appended":
                yield "APPEND", key, *values.values()
            case "expiring" | "evicted":
                yield "SET", key, *values.values(), "PX", DAY_MS
            case "hash" | "expiring fields":
                yield "HSET", key, *pairs
                if self.kind != "hash":
                    yield "HPEXPIRE", key, DAY_MS, "FIELDS", len(values), *values
            case "set":
                yield "SADD", key, *values.values()
            case "sorted set":
                yield "ZADD", key, *pairs
            case "list":
                marked = (self._value(-1) if n % self.one_in else values[n] for n in values)
                yield "RPUSH", key, *marked
            case _:
                yield from (("XADD", key, n + 1, "field", value) for n, value in values.items())

    def removals(self, count: int) -> Iterator[Call]:
        if self.kind == "list" and not self.removes_keys:
            for first in range(0, count, self.members):
                yield "LREM", self._key(first), 0, self._value(-1)
            return
        step = self.members if self.removes_keys else 1
        # A stream frees only whole blocks of entries.
        together = 200 if self.kind == "stream" and not self.removes_keys else step
        items = [n for n in range(0, count, step) if n // together % self.one_in]
        parts = [items[first : first + 20] for first in range(0, len(items), 20)]
        if self.is_shuffled:
            random.Random(self._seed).shuffle(parts)
        for part in parts:
            if self.kind == "expiring":
                yield from (("PEXPIRE", self._key(n), 50) for n in part)
            elif self.removes_keys or self.kind in KEY_KINDS:
                yield "DEL", *map(self._key, part)
            else:
                yield from (self._remove(key, [*group]) for key, group in groupby(part, self._key))

    def _remove(self, key: str, items: list[int]) -> Call:
        match self.kind:
            case "hash":
                return "HDEL", key, *items
            case "expiring fields":
                return "HPEXPIRE", key, 50, "FIELDS", len(items), *items
            case "stream":
                return "XDEL", key, *(n + 1 for n in items)
        return "SREM" if self.kind == "set" else "ZREM", key, *map(self._value, items)


class FilledNode:
    """A node that has just started, and its client."""

    def __init__(self, cluster: LocalCluster) -> None:
        cluster.start()
        address = asyncio.run(cluster.wait_until_serving()).client_address
        self.client: Any = redis.Redis.from_url(f"redis://{address}", socket_timeout=300)
        self.client.set("ready", 1)

    def mib(self, field: str) -> float:
        return float(self.client.info("memory")[field] / MIB)

    def send(self, calls: Iterable[Call], at_once: int) -> None:
        calls = iter(calls)
        while some := [*islice(calls, at_once)]:
            pipeline = self.client.pipeline(transaction=False)
            for call in some:
                pipeline.execute_command(*call)
            pipeline.execute()

    def take_snapshot(self) -> None:
        self.client.set("ready", 2)
        taken = self.client.info()["rdb_saves"]
        self.client.bgsave()
        while self.client.info()["rdb_saves"] == taken:
            time.sleep(0.1)

    def fill_and_delete(self, batch: Batch) -> None:
        count, before, limit = 0, float("inf"), self.mib("maxmemory")
        while batch.kind == "evicted" and (data := self.mib("used_memory_dataset")) < before:
            before = data  # the last batch may still be expiring
            time.sleep(0.5)
        while self.mib("used_memory_dataset") < 0.9 * limit:
            self.send(batch.additions(range(count, count + batch.at_once)), batch.at_once)
            count += batch.at_once
        if batch.kind != "evicted":
            self.send(batch.removals(count), batch.at_once)
            return
        lowered = before + limit / batch.one_in
        self.client.config_set(
            "maxmemory-policy", "volatile-random", "maxmemory", int(lowered * MIB)
        )
        while self.mib("used_memory_dataset") > lowered:
            time.sleep(0.1)
        self.client.config_set("maxmemory-policy", "noeviction", "maxmemory", int(limit * MIB))


def live(seed: int, cluster: LocalCluster, options: argparse.Namespace) -> bool:
    """Returns whether the life has passed."""
    rng, node = random.Random(seed), FilledNode(cluster)
    for number in range(options.batches):
        batch = Batch(number, rng, options.kind or [*KEY_KINDS, *MEMBER_KINDS])
        node.fill_and_delete(batch)
        data, process = node.mib("used_memory_dataset"), node.mib("used_memory_rss")
        print(f"  {batch!s:<70} data {data:4.0f}, process {process:4.0f} MiB", flush=True)
    time.sleep(options.wait_s)
    data, process, peak = (node.mib(f"used_memory_{each}") for each in ("dataset", "rss", "peak"))
    stalls = read_stalls(cluster, NODE)
    pause_s, collecting_s = max(((each.work, each.collecting) for each in stalls), default=(0, 0))
    node.take_snapshot()  # else the restart would repeat the last deletions
    cluster.stop()
    fresh = FilledNode(cluster).mib("used_memory_rss")
    passes = peak <= options.memory_mib and process <= 2 * fresh and pause_s <= LONGEST_PAUSE_S
    print(
        f"seed {seed} {'passes' if passes else 'FAILS'}: data {data:.0f}, peak {peak:.0f}, "
        f"process {process:.0f}, restarted {fresh:.0f} MiB ({process / fresh:.2f} times); "
        f"longest pause {1000 * pause_s:.0f} ms (collector {1000 * collecting_s:.0f} ms)",
        flush=True,
    )
    return bool(passes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--lives", type=int, default=3)
    parser.add_argument("--batches", type=int, default=12)
    parser.add_argument("--memory-mib", type=int, default=256)
    parser.add_argument("--wait-s", type=float, default=60)
    parser.add_argument("--kind", action="append", choices=KEY_KINDS + MEMBER_KINDS)
    options = parser.parse_args()
    serve_options = [f"--memory={options.memory_mib}MiB", "--command-timeout-s=60"]
    results = []
    for seed in range(options.first_seed, options.first_seed + options.lives):
        with (
            tempfile.TemporaryDirectory() as directory,
            LocalCluster.create(
                Path(directory), nodes=1, serve_options=serve_options, program=WATCHED_SERVER
            ) as cluster,
        ):
            results.append(live(seed, cluster, options))
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
