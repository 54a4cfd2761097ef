"""Measures how long the history checker takes on one core.

    python -m benchmarks.checker

The first two histories have goals. The others are hard to search: all operations on one key, many
writes of unknown outcome, and an error at the end, so that every possible order has to be excluded.
"""

import random
import time
from collections.abc import Callable

import msgspec

from quorate.testing.checker import Kind, Operation, check

MIXED = {Kind.GET: 45, Kind.APPEND: 45, Kind.PUT: 10}
REGISTER = {Kind.GET: 50, Kind.PUT: 50}


def make_history(
    *,
    operations: int,
    clients: int,
    key_of: Callable[[random.Random, int], bytes],
    mix: dict[Kind, int],
    value_bytes: int,
    lost: float = 0.0,
) -> list[Operation]:
    """Returns a linearizable history.

    Args:
        operations: the number of operations.
        clients: the number of clients; each has one operation at a time.
        key_of: chooses the key of a client's next operation.
        mix: the weight of each kind of operation.
        value_bytes: a value that has reached this length is overwritten.
        lost: the share of operations without an answer; half of them are never executed.
    """
    rng = random.Random(1)
    table: dict[bytes, bytes] = {}
    due = [(rng.randrange(1000), client) for client in range(clients)]
    history: list[Operation] = []
    intervals = []
    for number in range(operations):
        called, client = min(due)
        happened = called + 1 + rng.randrange(1000)
        returned = happened + 1 + rng.randrange(1000)
        due.remove((called, client))
        due.append((returned + rng.randrange(100), client))
        intervals.append((happened, number, client, called, returned))
    for _, number, client, called, returned in sorted(intervals):
        key = key_of(rng, client)
        kind = rng.choices(list(mix), list(mix.values()))[0]
        if kind is not Kind.GET and len(table.get(key, b"")) >= value_bytes:
            kind = Kind.PUT
        argument = None if kind is Kind.GET else b"x %d %d y" % (client, number)
        is_lost = rng.random() < lost
        if argument is not None and not (is_lost and rng.random() < 0.5):
            table[key] = argument if kind is Kind.PUT else table.get(key, b"") + argument
        history.append(
            Operation(
                client=str(client),
                kind=kind,
                key=key,
                argument=argument,
                result=table.get(key) if kind is Kind.GET and not is_lost else None,
                called=called,
                returned=None if is_lost else returned,
            )
        )
    return history


def doubled(history: list[Operation]) -> list[Operation]:
    """Changes the last read, so that it has seen the latest write to its key twice."""
    last, value = last_read(history)
    argument = next(
        operation.argument
        for operation in reversed(history[:last])
        if operation.argument is not None and operation.key == history[last].key
    )
    return with_result(history, last, value + argument)


def stale(history: list[Operation]) -> list[Operation]:
    """Changes the last read to the result of a much earlier read of the same key."""
    last, _ = last_read(history)
    seen = [o.result for o in history if o.result and o.key == history[last].key]
    return with_result(history, last, seen[-100])


def last_read(history: list[Operation]) -> tuple[int, bytes]:
    """Returns the position and the result of the last read."""
    last = max(
        (number for number, operation in enumerate(history) if operation.result),
        key=lambda number: history[number].called,
    )
    value = history[last].result
    assert isinstance(value, bytes)
    return last, value


def with_result(
    history: list[Operation], number: int, result: bytes | int | None
) -> list[Operation]:
    other = msgspec.structs.replace(history[number], result=result)
    return [*history[:number], other, *history[number + 1 :]]


def random_key(keys: int) -> Callable[[random.Random, int], bytes]:
    return lambda rng, _: b"%d" % rng.randrange(keys)


def own_key(_: random.Random, client: int) -> bytes:
    return b"%d" % client


def main() -> None:
    plain = make_history(
        operations=10_000, clients=50, key_of=random_key(20), mix=MIXED, value_bytes=2_000
    )
    with_puts = make_history(
        operations=60_000, clients=20, key_of=own_key, mix=MIXED, value_bytes=10_000
    )
    appends = {Kind.GET: 50, Kind.APPEND: 50}
    long = make_history(
        operations=60_000, clients=20, key_of=own_key, mix=appends, value_bytes=10_000
    )
    one_key = make_history(
        operations=10_000, clients=20, key_of=random_key(1), mix=MIXED, value_bytes=2_000
    )
    register = make_history(
        operations=10_000, clients=20, key_of=random_key(1), mix=REGISTER, value_bytes=0
    )
    lossy = make_history(
        operations=10_000, clients=50, key_of=random_key(5), mix=MIXED, value_bytes=2_000, lost=0.1
    )
    histories = [
        ("10,000 operations, 50 clients, 20 keys", 2.0, plain),
        ("60,000 operations, 20 clients with a key each, values to 10 kB", 6.0, long),
        ("the 2nd with puts too", None, with_puts),
        ("10,000 operations, 20 clients, one key", None, one_key),
        ("the 4th with puts and gets only", None, register),
        ("10,000 operations, 50 clients, 5 keys, 10 % without an answer", None, lossy),
        ("the 1st, and the last read sees a write twice", None, doubled(plain)),
        ("the 2nd, and the last read sees a write twice", None, doubled(long)),
        ("the 4th, and the last read sees a write twice", None, doubled(one_key)),
        ("the 6th, and the last read sees a write twice", None, doubled(lossy)),
        ("the 5th, and the last read is stale", None, stale(register)),
    ]
    print(f"{'history':66} {'verdict':8} {'seconds':>7} {'goal':>5}")
    for name, goal, history in histories:
        start = time.perf_counter()
        verdict = check(history)
        seconds = time.perf_counter() - start
        goal_text = "" if goal is None else f"{goal:5.1f}"
        print(f"{name:66} {verdict.outcome.value:8} {seconds:7.2f} {goal_text}")


if __name__ == "__main__":
    main()
