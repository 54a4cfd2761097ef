"""Counts the instructions that a node executes for typical commands on small collections.

    python -m benchmarks.speed.collection_instructions [--against COMMIT|DIRECTORY]
        [--checkout COMMIT|DIRECTORY] [--kind KIND ...] [--members 10 50 200] [--keys 200]

A single real node runs under callgrind, as in `benchmarks.speed.instructions`, so a count includes
the protocol and the log. 50 connections send one operation each, and the median of three such
batches is shown. An operation that adds a member also removes one, so the collections keep their
sizes.

*Hot* operations all use one key. *Spread* operations use `--keys` keys in turn. CPU caches do not
affect instruction counts, so any number of keys that overflows the node's own caches stands for a
large keyspace. `--keys 100000` works, but takes hours to load under valgrind.
"""

import argparse
import itertools
import random
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.harness.collection_data import KINDS, typical_key, typical_member
from benchmarks.harness.counting.counted_cluster import counted_cluster, find_valgrind
from benchmarks.harness.systems.program_loads import CONNECTIONS
from benchmarks.harness.systems.system import NotInstalledError
from benchmarks.harness.tables import format_table
from benchmarks.harness.versions import program_of

OPERATIONS = {
    "list": ("LINDEX -1", "LRANGE 0 9", "LPUSH {new}; RPOP", "LPUSH {new}; LTRIM 0 {last}"),
    "hash": ("HGET {old}", "HGETALL", "HSET {old} {number}", "HSET {new} 1; HDEL {new}"),
    "set": ("SISMEMBER {old}", "SMEMBERS", "SADD {new}; SREM {new}"),
    "zset": (
        "ZSCORE {old}",
        "ZRANGE 0 9",
        "ZINCRBY 7 {old}",
        "ZADD 2{number} {new}; ZREMRANGEBYSCORE 2{number} +inf; ZCARD",
        "ZADD 2{number} {new}; ZPOPMIN",  # the last, because it removes the old members
    ),
}
"""The commands without their key. `old` is a random member, and `new` is not yet a member."""
BATCHES = 3

Counts = dict[tuple[str, int], list[float]]
"""The instructions of a hot and a spread operation, by operation and collection size."""


def requests(
    kind: str, operation: str, size: int, keys: Sequence[bytes]
) -> Iterator[list[list[bytes]]]:
    """Yields the commands of one operation after the other."""
    rng = random.Random(1)
    for number, key in enumerate(itertools.cycle(keys), size):
        old, new = (typical_member(kind, n).decode() for n in (rng.randrange(size), number))
        text = operation.format(old=old, new=new, number=f"{number:012}", last=size - 1)
        yield [[name, key, *rest] for name, *rest in map(bytes.split, text.encode().split(b";"))]


def measure(version: str, kinds: Sequence[str], sizes: Sequence[int], keys: int) -> Counts:
    program = program_of(version)
    print(f"{version}: {subprocess.check_output([*program, '--version'], text=True)}", end="")
    names = {
        (kind, size): [f"{kind}:{size}:{number:08}".encode() for number in range(1 + keys)]
        for kind in kinds
        for size in sizes
    }
    counts: Counts = {}
    with (
        tempfile.TemporaryDirectory() as directory,
        counted_cluster(Path(directory), program, size=1) as node,
        node.connections(CONNECTIONS) as links,
    ):
        for (kind, size), own in names.items():
            for first in range(0, len(own), CONNECTIONS):
                batch = own[first : first + CONNECTIONS]
                node.exchange(links, ([typical_key(kind, key, size)] for key in batch))
        for (kind, size), own in names.items():
            for operation, used in itertools.product(OPERATIONS[kind], (own[:1], own[1:])):
                sent = requests(kind, operation, size, used)
                batches = [node.count_exchange(links, sent) for _ in range(BATCHES)]
                each = statistics.median(batches) / CONNECTIONS
                counts.setdefault((operation, size), []).append(each)
    return counts


def print_table(ours: Counts, theirs: Counts) -> None:
    print("\nThousands of instructions for an operation", end="")
    print("; those of the other version, and the ratio:\n" if theirs else ":\n")
    rows = []
    for (operation, size), counts in ours.items():
        cells = [f"{count / 1000:,.1f}" for count in counts]
        for column, their in enumerate(theirs.get((operation, size), ())):
            cells[column] += f" / {their / 1000:,.1f} = {counts[column] / their:.2f}"
        title = ", ".join(f"`{command.split()[0]}`" for command in operation.split(";"))
        rows.append([f"{title} on {size} members", *cells])
    print(format_table(["operation", "hot", "spread"], rows))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument("--checkout", metavar="VERSION", default=".", help="instead of this one")
    parser.add_argument("--kind", nargs="+", default=KINDS, choices=KINDS)
    parser.add_argument("--members", nargs="+", type=int, default=[10, 50, 200])
    parser.add_argument("--keys", type=int, default=200, help="of each kind and size")
    options = parser.parse_args()
    try:
        find_valgrind()
    except NotInstalledError as error:
        sys.exit(f"valgrind is not installed: {error}")
    data = options.kind, options.members, options.keys
    ours = measure(options.checkout, *data)
    print_table(ours, measure(options.against, *data) if options.against else {})


if __name__ == "__main__":
    main()
