"""Exports many keys and huge collections as RDB, and measures time and memory.

    python -m benchmarks.sizes.moving_out [--size 1000000] [--redis PROGRAM]

Each kind of data is exported on its own from a one-node cluster. Redis then loads the file, and
must count the same number of keys or members.
"""

import argparse
import asyncio
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.harness.sizing_meters import memory_bytes
from benchmarks.harness.tables import format_table
from benchmarks.sizes.moving_in import call, connect, running_redis

from quorate.cli.up.cluster import QUORATE, LocalCluster

BATCH = 1000
VALUE = "v" * 100

Fill = Callable[[range], list[tuple[Any, ...]]]


def pairs(numbers: range) -> list[object]:
    return [word for number in numbers for word in (number, f"{number:0100}")]


KINDS: dict[str, tuple[str, Fill]] = {
    "string keys": ("DBSIZE", lambda some: [("MSET", *pairs(some))]),
    "list elements": ("LLEN k", lambda some: [("RPUSH", "k", *pairs(some)[1::2])]),
    "set members": ("SCARD k", lambda some: [("SADD", "k", *pairs(some)[1::2])]),
    "sorted set members": ("ZCARD k", lambda some: [("ZADD", "k", *pairs(some))]),
    "hash fields": ("HLEN k", lambda some: [("HSET", "k", *pairs(some))]),
    "... that all expire": (
        "HLEN k",
        lambda some: [("HEXPIRE", "k", 86_400, "FIELDS", len(some), *some)],
    ),
    "stream entries": ("XLEN k", lambda some: [("XADD", "k", "*", "f", VALUE)] * len(some)),
    "... that are all pending": (
        "XLEN k",
        lambda some: [
            *([] if some.start else [("XGROUP", "CREATE", "k", "g", 0)]),
            ("XREADGROUP", "GROUP", "g", "c", "COUNT", len(some), "STREAMS", "k", ">"),
        ],
    ),
}
"""The commands that count and write each kind. A title with dots extends the previous data."""


def export(server: str, path: Path) -> list[str]:
    """Returns the file's size, the duration and the peak memory."""
    started = time.perf_counter()
    command = [*QUORATE, "export", "--format", "rdb", "--for", "redis-7.4", "--servers", server]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process, path.open("wb") as file:
        assert process.stdout is not None
        file.write(process.stdout.read(1))  # the output starts once all keys are encoded
        peak = memory_bytes(process.pid, "VmHWM")
        shutil.copyfileobj(process.stdout, file)
    assert process.returncode == 0, "the export has failed"
    seconds = time.perf_counter() - started
    return [f"{path.stat().st_size >> 20} MiB", f"{seconds:.0f} s", f"{peak >> 20} MiB"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=1_000_000)
    parser.add_argument(
        "--redis",
        default=Path(__file__).parents[2] / "build/redis/bin/redis-server",
        help="the program of Redis 7.4 or later",
    )
    arguments = parser.parse_args()
    rows = []
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster.create(Path(directory) / "cluster", nodes=1) as cluster,
    ):
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        node = connect(cluster.servers[0])
        for title, (count, fill) in KINDS.items():
            if not title.startswith("..."):
                node.execute_command("FLUSHALL")
            for start in range(0, arguments.size, BATCH):
                call(node, fill(range(start, min(start + BATCH, arguments.size))))
            rows.append([title, *export(cluster.servers[0], Path(directory) / "dump.rdb")])
            with running_redis(arguments.redis, directory) as (address, _):
                assert connect(address).execute_command(*count.split()) == arguments.size
    print(format_table([f"{arguments.size:,}", "file", "time", "peak memory"], rows))


if __name__ == "__main__":
    main()
