"""Measures commands on collections, for three nodes of Quorate and for one Redis server.

    python -m benchmarks.speed.collection_speed [--rounds 5] [--seconds 0.3]
    python -m benchmarks.speed.collection_speed --against COMMIT|DIRECTORY
        [--checkout COMMIT|DIRECTORY]

Both run together and take short turns, as in `benchmarks.speed.comparison`. 50 connections add new
members to one collection, or read the first 100 of 1,000 members of 64 bytes.

`--against` instead compares the CPU time of two versions' state machines, without a node: commands
on one and on ten members, expiring fields and long queues. It shows the fastest of `--rounds` runs.
"""

import argparse
import json
import subprocess
import sys

import redis
from benchmarks.harness.systems.load import VALUE_BYTES, Load
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import compare, started
from benchmarks.harness.versions import program_of

OPERATIONS = ("LPUSH", "HSET", "SADD", "ZADD", "LRANGE", "ZRANGE")


def fill_ranges(system: System) -> None:
    members = [b"%0*d" % (VALUE_BYTES, number) for number in range(1000)]
    with redis.from_url(f"redis://{system.servers[0]}") as client:
        client.rpush("listed", *members)
        client.zadd("ranked", {member: int(member) for member in members})


def compare_versions(ours: str, theirs: str, rounds: int) -> None:
    command = (sys.executable, "-m", "benchmarks.harness.collection_times")
    programs = [program_of(version, command) for version in (ours, theirs)]
    runs = [json.loads(subprocess.check_output(program)) for program in programs * rounds]
    rows = []
    for title in runs[0]:
        our_us, their_us = (min(run[title] for run in runs[side::2]) for side in (0, 1))
        rows.append([title, f"{our_us:.1f}", f"{their_us:.1f}", f"{our_us / their_us:.2f}"])
    print(format_table(["microseconds of CPU time", ours, theirs, "ratio"], rows))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=0.3, help="duration of each turn")
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument("--checkout", metavar="VERSION", default=".", help="instead of this one")
    options = vars(parser.parse_args())
    checkout, against = options.pop("checkout"), options.pop("against")
    if against:
        compare_versions(checkout, against, options["rounds"])
        return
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
