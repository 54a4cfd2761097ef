"""Prints the CPU time of collection operations as JSON, for `collection_speed --against`.

This program also runs with the `quorate` package of earlier releases.
"""

import itertools
import json
import random
import time
from collections.abc import Iterator

from benchmarks.harness.collection_data import LoneMachine, typical_key, typical_member

OPERATIONS = {
    "hash": ("HSET {old} {number}", "HSET {new} 1; HDEL {new}", "HMGET {old}"),
    "set": ("SADD {old}", "SADD {new}; SREM {new}"),
    "zset": ("ZADD {number} {old}", "ZADD {number} {new}; ZREM {new}"),
}
"""The commands without their key. Their arguments are repeated for each member."""
SCANS = {"hash": b"HSCAN", "set": b"SSCAN", "zset": b"ZSCAN"}
QUEUES = {20: 5_000, 200: 5_000, 1_000: 2_000, 100_000: 100}
"""The length of a queue, by the bytes of a job."""
REPEATS = 100
BATCHES = 4

Commands = list[list[bytes]]


def on_members(kind: str, operation: str, size: int, count: int) -> Iterator[list[bytes]]:
    rng = random.Random(1)
    for _ in range(REPEATS):
        members = [
            {
                "old": typical_member(kind, number).decode(),
                "new": typical_member(kind, size + number).decode(),
                "number": rng.randrange(10**11, 10**12),
            }
            for number in rng.sample(range(size), count)
        ]
        for command in operation.split("; "):
            name, arguments = command.split(" ", 1)
            yield " ".join([name, "key", *map(arguments.format_map, members)]).encode().split()


def cases() -> Iterator[tuple[str, list[bytes], Commands]]:
    """Yields a title, the command that creates the key, and `REPEATS` operations."""
    for kind, size in itertools.product(OPERATIONS, (100, 500)):
        creation = typical_key(kind, b"key", size)
        for count, operation in itertools.product((1, 10), OPERATIONS[kind]):
            names = ", ".join(command.split()[0] for command in operation.split(";"))
            commands = [*on_members(kind, operation, size, count)]
            yield f"{names}: {count} of {size}", creation, commands
        cursors = [page * 2**32 // REPEATS if size > 128 else 0 for page in range(REPEATS)]
        pages = [[SCANS[kind], b"key", b"%d" % cursor] for cursor in cursors]
        yield f"{SCANS[kind].decode()}: a page of {size}", creation, pages
    expiry = [b"HSET key f 1", b"HINCRBY key n 1", b"HEXPIRE key 60 FIELDS 1 f"]
    commands = [command.split() for command in expiry] * REPEATS
    yield "HSET, HINCRBY, HEXPIRE: 250 fields", typical_key("hash", b"key", 250), commands
    for size, length in QUEUES.items():
        job = b"j" * size
        creation = [b"LPUSH", b"key", *[job] * length]
        commands = [[b"LPUSH", b"key", job], [b"RPOP", b"key"]] * REPEATS
        yield f"LPUSH, RPOP: {length:,} jobs of {size:,} bytes", creation, commands


def microseconds(creation: list[bytes], commands: Commands) -> float:
    machine = LoneMachine()
    machine.execute(creation)
    times = []
    for _ in range(BATCHES):
        start = time.process_time()
        for words in commands:
            machine.execute(words)
        times.append(time.process_time() - start)
    return min(times) / REPEATS * 1e6


if __name__ == "__main__":
    print(json.dumps({title: microseconds(*case) for title, *case in cases()}))
