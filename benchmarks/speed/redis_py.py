"""Measures what `quorate.Redis` costs beside plain redis-py, in about 40 s.

    python -m benchmarks.speed.redis_py [SECONDS_PER_ROUND]

One thread calls the leader of three local nodes. The clients take turns; the table has medians.
"""

import asyncio
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import redis

import quorate
from quorate.cli.up.cluster import LocalCluster
from quorate.protocol.addresses import parse_address

ROUNDS = 5


def pipeline(client: redis.Redis, *commands: str, transaction: bool = False) -> None:
    pipe = client.pipeline(transaction)
    for command in commands:
        pipe.execute_command(command, "n")
    pipe.execute()


def watched(pipe: redis.client.Pipeline) -> None:
    pipe.get("n")
    pipe.multi()
    pipe.incr("n")


def new_client(client: redis.Redis) -> None:
    options = client.get_connection_kwargs()
    with type(client)(options["host"], options["port"]) as new:
        new.incr("n")


CALLS: dict[str, Callable[[redis.Redis], object]] = {
    "`GET`": lambda client: client.get("n"),
    "`INCR`": lambda client: client.incr("n"),
    "pipeline of 100 `INCR`": lambda client: pipeline(client, *["INCR"] * 100),
    "pipeline of 50 `INCR`, `GET`": lambda client: pipeline(client, *["INCR", "GET"] * 50),
    "transaction of 10 `INCR`": lambda client: pipeline(client, *["INCR"] * 10, transaction=True),
    "`WATCH`, `GET`, transaction": lambda client: client.transaction(watched, "n"),
    "new client, `INCR`": new_client,
}


def durations(call: Callable[[], object], seconds: float) -> list[float]:
    found, end = [], time.perf_counter() + seconds
    while (begin := time.perf_counter()) < end:
        call()
        found.append(time.perf_counter() - begin)
    return found


def main(seconds: float) -> None:
    with tempfile.TemporaryDirectory() as folder, LocalCluster.create(Path(folder)) as cluster:
        cluster.start()
        address = parse_address(asyncio.run(cluster.wait_until_serving()).client_address)
        print(
            f"| call | redis-py {redis.__version__} | `quorate.Redis` | ratio |\n|---|---|---|---|"
        )
        with redis.Redis(*address) as plain, quorate.Redis(*address) as ours:
            for name, call in CALLS.items():
                of_plain, of_ours = [], []
                for _ in range(ROUNDS):
                    of_plain += durations(partial(call, plain), seconds)
                    of_ours += durations(partial(call, ours), seconds)
                before, after = (1000 * statistics.median(each) for each in (of_plain, of_ours))
                print(f"| {name} | {before:.2f} ms | {after:.2f} ms | {after / before:.2f} |")


if __name__ == "__main__":
    main(float(sys.argv[1]) if len(sys.argv) > 1 else 0.5)
