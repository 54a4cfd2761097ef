"""Measures the bytes that a member of a collection takes, beside Redis.

    python -m benchmarks.collection_memory [--members 200000]

The members have 16 bytes, and are spread over collections of one size. Each cell has the resident
memory of a state machine, the size that it computes for `maxmemory`, and Redis's `used_memory`.
"""

import argparse
import multiprocessing
from collections.abc import Iterator

import redis
from benchmarks.harness.collection_data import KINDS, LoneMachine, filling
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.turns import started

from quorate.kv.data.types.collection import MAX_PACKED_MEMBERS
from quorate.runtime.process import resident_bytes


def commands(kind: str, size: int, keys: int) -> Iterator[list[bytes]]:
    for key in range(keys):
        yield from filling(kind, b"key:%012d" % key, size)


def in_quorate(kind: str, size: int, keys: int) -> tuple[int, int]:
    """Returns the resident and the computed bytes; needs a process of its own."""
    machine, before = LoneMachine(), resident_bytes()
    for words in commands(kind, size, keys):
        machine.execute(words)
    return resident_bytes() - before, keys * machine.execute([b"MEMORY", b"USAGE", words[1]])


def in_redis(client: redis.Redis, kind: str, size: int, keys: int) -> int:
    client.flushall()
    before = client.info("memory")["used_memory"]
    pipeline = client.pipeline(transaction=False)
    for words in commands(kind, size, keys):
        pipeline.execute_command(*words)
    pipeline.execute()
    return client.info("memory")["used_memory"] - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--members", type=int, default=200_000)
    members = parser.parse_args().members
    with (
        started(Redis) as server,
        redis.from_url(f"redis://{server.servers[0]}") as client,
        multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=1) as pool,
    ):
        client.config_set("appendonly", "no")
        print(f"Redis {server.version()}\n\n| members in each | {' | '.join(KINDS)} |")
        print("|---|---|---|---|---|")
        for size in (10, MAX_PACKED_MEMBERS, MAX_PACKED_MEMBERS + 1, members):
            cells = []
            for kind in KINDS:
                shape = kind, size, members // size
                totals = (*pool.apply(in_quorate, shape), in_redis(client, *shape))
                cells.append(" / ".join(f"{total / members:.0f}" for total in totals))
            print(f"| {size:,} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
