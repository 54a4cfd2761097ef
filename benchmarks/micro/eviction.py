"""Compares the hit rates of the eviction policies with exact LRU and with random eviction.

    python -m benchmarks.micro.eviction [--keys 10000] [--requests 60000] [--reads-per-s 1000]

A client reads keys of a Zipf distribution from the real state machine, and writes each key that it
misses. Its reads reach the log as a node reports them: each key once, up to a second late. In a
moving load, the popular keys change five times. The first quarter of the requests is not counted.
"""

import argparse
import random
from collections import OrderedDict
from itertools import accumulate

from quorate.kv.acl.users import ANONYMOUS
from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.events.records import KeysRead
from quorate.kv.data.packing import Expiring, size_of
from quorate.kv.formats.entries import (
    MAX_MARKED_READS,
    ChangeSettings,
    LoggedCommand,
    MarkReads,
    encode_request,
)
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import Query
from quorate.wire.announcement import LEVELS

POLICIES = ("allkeys-lru", "allkeys-lfu", "volatile-lru", "allkeys-random")
LOADS = ((0.7, 10, 1), (0.9, 10, 1), (1.1, 5, 1), (0.9, 30, 1), (0.9, 10, 6))
"""The exponent, the percentage of the keys that fits, and the number of phases."""
VALUE = bytes(100)
KEY_LENGTH = 8
BYTES_PER_KEY = size_of(bytes(KEY_LENGTH), Expiring(VALUE, 1), LEVELS.highest)


def draw(keys: int, requests: int, exponent: float, phases: int) -> list[bytes]:
    weights = list(accumulate(rank**-exponent for rank in range(1, keys + 1)))
    ranks = random.Random(1).choices(range(keys), cum_weights=weights, k=requests)
    return [
        b"%0*d" % (KEY_LENGTH, (rank + number * phases // requests * keys // phases) % keys)
        for number, rank in enumerate(ranks)
    ]


def exact_lru(requests: list[bytes], capacity: int) -> list[bool]:
    kept: OrderedDict[bytes, None] = OrderedDict()
    hits = []
    for key in requests:
        hits.append(key in kept)
        kept[key] = None
        kept.move_to_end(key)
        if len(kept) > capacity:
            kept.popitem(last=False)
    return hits


def exact_random(requests: list[bytes], capacity: int) -> list[bool]:
    rng, slots, kept, hits = random.Random(2), [b""] * capacity, set[bytes](), []
    for key in requests:
        hits.append(key in kept)
        if not hits[-1]:
            slot = len(kept) if len(kept) < capacity else rng.randrange(capacity)
            kept.discard(slots[slot])
            slots[slot] = key
            kept.add(key)
    return hits


def of_machine(requests: list[bytes], capacity: int, policy: str, reads_per_s: int) -> list[bool]:
    machine, indices = KeyValueMachine(), iter(range(1, 2**62))
    machine.listen()

    def apply(write: ChangeSettings | LoggedCommand | MarkReads) -> None:
        index = next(indices)
        machine.enter(index=index, date_ms=index, level=LEVELS.highest)
        machine.apply(encode_request(write))

    limit = str(capacity * BYTES_PER_KEY)
    apply(ChangeSettings("", {"maxmemory": limit, "maxmemory-policy": policy}))
    hits, unreported = [], set[int]()
    for number, key in enumerate(requests, 1):
        read = Query(COMMANDS[b"GET"], [b"GET", key], user=ANONYMOUS, touches=True)
        hits.append(machine.query(read) is not None)
        if not hits[-1]:
            apply(LoggedCommand(0, "", [b"SET", key, VALUE, b"EX", b"86400"]))
        for event in machine.take_events():
            if isinstance(event, KeysRead):
                unreported.update(event.key_hashes)
        if number % reads_per_s == 0 or len(unreported) == MAX_MARKED_READS:
            apply(MarkReads(list(unreported)))
            unreported.clear()
    return hits


def percent(hits: list[bool]) -> str:
    counted = hits[len(hits) // 4 :]
    return f"{100 * sum(counted) / len(counted):.1f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keys", type=int, default=10_000)
    parser.add_argument("--requests", type=int, default=60_000)
    parser.add_argument("--reads-per-s", type=int, default=1_000)
    options = parser.parse_args()
    print(f"{'load':30}", *(f"{name:>15}" for name in ("exact LRU", "exact random", *POLICIES)))
    for exponent, fitting, phases in LOADS:
        requests = draw(options.keys, options.requests, exponent, phases)
        capacity = options.keys * fitting // 100
        runs = [exact_lru(requests, capacity), exact_random(requests, capacity)]
        runs += [of_machine(requests, capacity, each, options.reads_per_s) for each in POLICIES]
        load = f"Zipf {exponent}, {fitting} % fit{', moving' * (phases > 1)}"
        print(f"{load:30}", *(f"{percent(hits):>15}" for hits in runs), flush=True)


if __name__ == "__main__":
    main()
