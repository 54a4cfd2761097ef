"""Measures what key-space events add to a `SET`, and the table of `CLIENT TRACKING`.

python -m benchmarks.key_events [--keys 200000]
"""

import argparse
import time
import tracemalloc

from benchmarks.harness.collection_data import LoneMachine

from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.events.subscriber_counts import PATTERN
from quorate.kv.formats.entries import ChangeSettings, encode_request
from quorate.kv.formats.short_writes import encode_command
from quorate.kv.formats.subscriptions import CountSubscribers
from quorate.node.tracking.key_table import KeyTable
from quorate.wire.announcement import LEVELS

WRITES_PER_ENTRY = 100


def set_us(keys: int, classes: str, *, has_subscriber: bool) -> float:
    """Returns the processor time of the state machine for a `SET` of a new key."""
    machine = LoneMachine().machine
    machine.listen()
    machine.apply(encode_request(ChangeSettings("", {"notify-keyspace-events": classes})))
    counts = {PATTERN + b"__key*": int(has_subscriber)}
    machine.apply(encode_request(CountSubscribers(1, b"", replaces=True, counts=counts)))
    writes = [encode_command([b"SET", b"key:%d" % number, b"v"]) for number in range(keys)]
    began = time.process_time()
    for number, write in enumerate(writes):
        if number % WRITES_PER_ENTRY == 0:
            machine.take_events()
            machine.enter(index=2 + number, date_ms=1, level=LEVELS.highest)
        machine.apply(write)
    return (time.process_time() - began) / keys * 1e6


def table_bytes(keys: int, readers: int) -> tuple[int, int]:
    """Returns the real and the computed memory of one tracked key."""
    tracemalloc.start()
    table = KeyTable(KeyInterest(), max_bytes=0)
    for number in range(keys):
        for reader in range(readers):
            table.add(b"key:%d" % number, reader)
    real, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return real // keys, table.size // keys


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keys", type=int, default=200_000)
    keys = parser.parse_args().keys
    for classes, has_subscriber in (("", False), ("Ex", True), ("KEA", False), ("KEA", True)):
        time_us = set_us(keys, classes, has_subscriber=has_subscriber)
        print(f"{time_us:5.1f} µs  SET with {classes!r}{', subscribed' * has_subscriber}")
    for readers in (1, 2, 10):
        real, computed = table_bytes(keys // readers, readers)
        print(f"{real:5} bytes, computed {computed}: a key that {readers} connections track")


if __name__ == "__main__":
    main()
