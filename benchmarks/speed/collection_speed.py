"""Measures commands on collections, for three nodes of Quorate and for one Redis server.

    python -m benchmarks.collection_speed [--rounds 5] [--seconds 0.3]

Both run together and take short turns, as in `benchmarks.comparison`. 50 connections add new
members to one collection, or read the first 100 of 1,000 members of 64 bytes.
"""

import argparse

import redis
from benchmarks.harness.systems.load import VALUE_BYTES, Load
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import compare, started

OPERATIONS = ("LPUSH", "HSET", "SADD", "ZADD", "LRANGE", "ZRANGE")


def fill_ranges(system: System) -> None:
    members = [b"%0*d" % (VALUE_BYTES, number) for number in range(1000)]
    with redis.from_url(f"redis://{system.servers[0]}") as client:
        client.rpush("listed", *members)
        client.zadd("ranked", {member: int(member) for member in members})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=0.3, help="duration of each turn")
    options = vars(parser.parse_args())
    with started(Quorate) as ours, started(Redis) as theirs:
        fill_ranges(ours)
        fill_ranges(theirs)
        print("| per second | Quorate | Redis | ratio | in pipelines of 16 | Redis | ratio |")
        print("|---|---|---|---|---|---|---|")
        for operation in OPERATIONS:
            loads = [Load(operation, 50, pipeline, keys=10**8) for pipeline in (1, 16)]
            cells = [compare([ours, theirs], load, **options) for load in loads]
            print(f"| `{operation}` | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
