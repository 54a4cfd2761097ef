"""Measures the calls that take a snapshot of a large state while commands continue.

    python -m benchmarks.snapshot_walk [KEYS]

The longest call of each kind matters, because it blocks the event loop. The memory of a snapshot is
measured too. All times are processor times, so other load on the machine has little influence.
"""

import gc
import random
import sys
import time
from collections.abc import Callable
from itertools import islice

import msgspec
import psutil  # type: ignore[import-untyped]

from quorate.codec.batch import OpenSession, Submission
from quorate.kv.formats.short_writes import Put
from quorate.kv.machine import KeyValueMachine
from quorate.kv.query import read
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits

KEYS = 1_000_000
VALUE_BYTES = 100
WRITES_PER_SECTION = 40
"""This is a rate of 6,000 writes per second if the snapshot is written with 10 MB/s."""

CLIENTS = 10_000
REPLIES = 20

MIB = 1024 * 1024


class Calls:
    """The durations of one kind of call."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._seconds: list[float] = []

    def add(self, start: float) -> None:
        """Adds a call that started at this time and ends now."""
        self._seconds.append(time.thread_time() - start)

    def show(self) -> None:
        ordered = sorted(self._seconds) or [0.0]
        print(
            f"  {self._name:32} {len(self._seconds):9,} {sum(ordered) * 1e3:10.1f} ms"
            f" {ordered[len(ordered) // 2] * 1e6:9.1f} us {ordered[-1] * 1e3:8.2f} ms"
        )


def show_header(title: str) -> None:
    print(f"\n{title:34} {'calls':>9} {'total':>13} {'median':>12} {'longest':>11}")


def key(number: int) -> bytes:
    return b"key:%012d" % number


def put(number: int) -> bytes:
    return msgspec.msgpack.encode(Put(key(number), bytes(VALUE_BYTES)))


def resident_mib() -> float:
    return float(psutil.Process().memory_info().rss / MIB)


def walk(state: KeyValueMachine | SessionTable, writes: Callable[[], None]) -> float:
    """Takes a snapshot with writes before each section, and returns the peak of the memory."""
    beginning, full, empty = Calls("begin"), Calls("fetch a section"), Calls("fetch an empty one")
    peak = resident_mib()
    size = count = 0
    start = time.thread_time()
    sections = state.snapshot()
    beginning.add(start)
    while True:
        writes()
        start = time.thread_time()
        section = next(sections, None)
        if section is None:
            break
        (full if section else empty).add(start)
        size += len(section)
        count += 1
        if count % 50 == 0:
            peak = max(peak, resident_mib())
    for calls in (beginning, full, empty):
        calls.show()
    print(f"  {size / MIB:.1f} MiB")
    return max(peak, resident_mib())


def restore(sections: list[bytes], state: KeyValueMachine | SessionTable) -> None:
    calls = Calls("restore a section")
    for section in sections:
        start = time.thread_time()
        state.restore(section)
        calls.add(start)
    calls.show()


def nanoseconds(call: Callable[[int], object], keys: int, rng: random.Random) -> float:
    """Returns the duration of a call with a random key, from the best of some rounds."""
    rounds = []
    for _ in range(20):
        numbers = [rng.randrange(keys) for _ in range(2_000)]
        start = time.thread_time()
        for number in numbers:
            call(number)
        rounds.append((time.thread_time() - start) / len(numbers))
    return min(rounds) * 1e9


def measure_table(keys: int, rng: random.Random) -> None:
    table = KeyValueMachine()
    writes = Calls("a write")

    before = resident_mib()
    for number in range(keys):
        table.apply(put(number))
    gc.collect()
    full = resident_mib()
    print(f"{keys:,} keys of 16 bytes with values of {VALUE_BYTES}: {full - before:.0f} MiB")

    def write() -> None:
        for _ in range(WRITES_PER_SECTION):
            command = put(rng.randrange(keys))
            start = time.thread_time()
            table.apply(command)
            writes.add(start)

    show_header("a snapshot, no writes")
    peak = walk(table, lambda: None)
    print(f"  {peak - full:.0f} MiB of memory for the snapshot")

    show_header(f"a snapshot, {WRITES_PER_SECTION} writes with each section")
    peak = walk(table, write)
    writes.show()
    print(f"  {peak - full:.0f} MiB of memory for the snapshot")

    def get(number: int) -> object:
        return table.query(read(b"GET", key(number)))

    def set_again(number: int) -> object:
        return table.apply(put(number))

    def show_commands(when: str) -> None:
        costs = [nanoseconds(call, keys, rng) for call in (set_again, get)]
        print(f"  {when:32} {costs[0]:9.0f} ns {costs[1]:9.0f} ns")

    print(f"\n{'':34} {'put':>12} {'get':>12}")
    show_commands("before a snapshot")
    sections = table.snapshot()
    show_commands("during a snapshot")
    kept = [section for section in sections if section]
    show_commands("after a snapshot")

    show_header("restore of a table")
    gc.collect()
    before = resident_mib()
    copy = KeyValueMachine()
    restore(kept, copy)
    after = resident_mib()
    print(f"  {after - before:.0f} MiB")
    assert copy.query(read(b"DBSIZE")) == keys


def measure_sessions() -> None:
    """Measures sessions of clients with a few replies, and of a node with as many as possible."""
    table = SessionTable(SessionLimits())
    last = CLIENTS + 1
    replies = tuple(b"%08d" % number for number in range(32_768))

    def submit(session: int, seq: int, *commands: bytes) -> None:
        submission = Submission(session, 0, seq, commands, 1 if session == last else 0)
        table.submit(submission, time_ms=0, apply=bytes)

    for index in range(1, last + 1):
        table.open_session(OpenSession(int(index == last), 1), index=index, time_ms=0)
        submit(index, 1, *(replies if index == last else replies[:REPLIES]))
    gc.collect()

    changing = Calls("a write to a session")
    changed = iter(range(last, 0, -1))

    def write() -> None:
        for session in islice(changed, 500):
            start = time.thread_time()
            submit(session, len(replies) + 1 if session == last else REPLIES + 1, b"another")
            changing.add(start)

    print(f"\n{CLIENTS:,} sessions with {REPLIES} replies, and a node's with {len(replies):,}")
    show_header("a snapshot, 500 writes a section")
    walk(table, write)
    changing.show()
    sections = list(table.snapshot())
    restore(sections, SessionTable(SessionLimits()))


def main() -> None:
    measure_table(int(sys.argv[1]) if len(sys.argv) > 1 else KEYS, random.Random(1))
    measure_sessions()


if __name__ == "__main__":
    main()
