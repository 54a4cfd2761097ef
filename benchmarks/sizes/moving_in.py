"""Moves a Redis that is under writes into a cluster of three, and measures time and memory.

    python -m benchmarks.sizes.moving_in [--keys 1000000] [--writes-per-s 1000] [--redis PROGRAM]

The keys are of all types; a few collections are large, and a fifth of the keys have deadlines. A
writer goes on until `quorate import` pauses it at the switch. Then all keys of both sides are
compared, by code that the import does not share.
"""

import argparse
import asyncio
import contextlib
import itertools
import random
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import redis
from benchmarks.harness.sizing_meters import memory_bytes
from benchmarks.harness.tables import format_table
from redis.backoff import NoBackoff
from redis.retry import Retry

from quorate.cli.up.cluster import QUORATE, LocalCluster
from quorate.protocol.addresses import parse_address
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.net.local_ports import LOOPBACK, free_ports

PAGE = 500
WRITES_AT_ONCE = 20
PAUSE_S = 3600
LARGE_KEYS = 4
READS: dict[bytes, tuple[Any, ...]] = {
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
}
FILL = """
local first, last, has_field_deadlines = tonumber(ARGV[1]), tonumber(ARGV[2]), ARGV[3] == '1'
for n = first, last do
  local kind, key, text = n % 20, 'key:' .. n, redis.sha1hex(n) .. '\\0\\255'
  if kind < 8 then redis.call('set', key, text .. text)
  elseif kind < 10 then redis.call('set', key, n)
  elseif kind < 13 then
    redis.call('hset', key, 'name', text, 'visits', n, 'code', 4711)
    if has_field_deadlines and n % 200 == 10 then
      redis.call('hexpire', key, 7200, 'fields', 1, 'code')
    end
  elseif kind < 15 then redis.call('rpush', key, text, n, 'a', 'b', 'a')
  elseif kind < 17 then redis.call('sadd', key, text, n, 'a', 'b')
  elseif kind < 19 then redis.call('zadd', key, n / 7, text, -n, 'a', 'inf', 'b')
  elseif n % 60 == 19 then redis.call('pfadd', key, n, text)
  elseif n % 60 == 39 then redis.call('geoadd', key, n % 170, n % 80, text)
  else redis.call('setbit', key, n % 500, 1) end
  if n % 1000 == 1 then redis.call('expire', key, 30 + n % 89)
  elseif math.floor(n / 20) % 5 == 1 then redis.call('expire', key, 7200 + n % 3600) end
  if n % 10 == 0 then
    redis.call('rpush', 'large:list', n)
    redis.call('sadd', 'large:set', n)
    redis.call('zadd', 'large:zset', n / 3, n)
    redis.call('hset', 'large:hash', n, text)
  end
end
"""


def connect(address: str) -> Any:  # noqa: ANN401 - redis-py's types allow awaitables everywhere
    """Returns a client that repeats nothing, and leaves replies as they come."""
    host, port = parse_address(address)
    client = redis.Redis(host, port, protocol=2, socket_timeout=None, retry=Retry(NoBackoff(), 0))
    client.response_callbacks.clear()
    return client


def call(client: Any, commands: list[tuple[Any, ...]]) -> list[Any]:  # noqa: ANN401
    pipeline = client.pipeline(transaction=False)
    for words in commands:
        pipeline.execute_command(*words)
    return list(pipeline.execute())


@contextlib.contextmanager
def running_redis(program: str, directory: str) -> Iterator[tuple[str, int]]:
    """Yields the address and the process id."""
    (port,) = free_ports(1)
    options = ["--bind", LOOPBACK, "--port", str(port), "--dir", directory, "--save", ""]
    options += ["--repl-diskless-sync-delay", "0"]
    with subprocess.Popen(
        ["redis-server", *options], executable=program, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout is not None
            assert any("Ready to accept" in line for line in process.stdout), (
                "Redis has not started"
            )
            yield f"{LOOPBACK}:{port}", process.pid
        finally:
            process.kill()


class Writer(threading.Thread):
    """Writes at a steady rate until its connection is ended."""

    def __init__(self, address: str, keys: int, rate: float) -> None:
        super().__init__(daemon=True)
        self.count = 0
        self._client = connect(address)
        self.client_id = self._client.execute_command("CLIENT", "ID")
        self._keys, self._rate = keys, rate
        self._rng = random.Random(1)

    def run(self) -> None:
        begun = time.perf_counter()
        with contextlib.suppress(redis.ConnectionError):
            while True:
                call(self._client, [self._next_write() for _ in range(WRITES_AT_ONCE)])
                self.count += WRITES_AT_ONCE
                time.sleep(max(0.0, begun + self.count / self._rate - time.perf_counter()))

    def _next_write(self) -> tuple[Any, ...]:
        rng = self._rng
        first, number = rng.randrange(self._keys // 20) * 20, rng.randrange(1000)
        return rng.choice(
            [
                ("SET", f"key:{first}", rng.randbytes(80)),
                ("APPEND", f"key:{first + 2}", "more"),
                ("DEL", f"key:{first + 3}"),
                ("INCR", f"key:{first + 8}"),
                ("HINCRBY", f"key:{first + 11}", "visits", 1),
                ("RPUSH", f"key:{first + 13}", number),
                ("SPOP", f"key:{first + 15}"),
                ("ZINCRBY", f"key:{first + 17}", 0.1, "a"),
                ("LMOVE", "large:list", "large:list", "LEFT", "RIGHT"),
                ("PFADD", f"visitors:{number % 10}", rng.random()),
                ("SET", f"session:{number}", first, "NX", "EX", 20),
                ("EXPIRE", f"session:{number}", 20),
            ]
        )


def pages(client: Any) -> Iterator[list[bytes]]:  # noqa: ANN401
    cursor = None
    while cursor != b"0":
        cursor, names = client.execute_command("SCAN", cursor or 0, "COUNT", PAGE)
        yield names


def read_keys(client: Any, names: list[bytes], *, has_field_deadlines: bool) -> list[Any]:  # noqa: ANN401
    """Returns deadline, type and value of each key."""
    heads = call(client, [(each, name) for name in names for each in ("PEXPIRETIME", "TYPE")])
    kinds = heads[1::2]
    commands = [READS.get(kind, ("GET",)) for kind in kinds]
    values = call(client, [(c[0], name, *c[1:]) for c, name in zip(commands, names, strict=True)])
    field_deadlines: dict[int, list[int]] = {n: [] for n in range(len(names))}
    if has_field_deadlines:
        asked = [
            (n, values[n][start : start + 2 * PAGE : 2])
            for n, kind in enumerate(kinds)
            if kind == b"hash"
            for start in range(0, len(values[n]), 2 * PAGE)
        ]
        commands = [("HPEXPIRETIME", names[n], "FIELDS", len(part), *part) for n, part in asked]
        for (n, _), deadlines in zip(asked, call(client, commands), strict=True):
            field_deadlines[n] += deadlines
    for n, (kind, value) in enumerate(zip(kinds, values, strict=True)):
        if kind == b"set":
            values[n] = set(value)
        elif kind == b"zset":
            values[n] = list(zip(value[::2], map(float, value[1::2]), strict=True))
        elif kind == b"hash":
            values[n] = set(itertools.zip_longest(value[::2], value[1::2], field_deadlines[n]))
    return list(zip(heads[::2], kinds, values, strict=True))


def compare(source: Any, node: Any, *, has_field_deadlines: bool) -> int:  # noqa: ANN401
    """Returns how many keys were equal. Only a key that expires between both reads may differ."""
    equal = 0
    for names in pages(source):
        sides = [
            read_keys(s, names, has_field_deadlines=has_field_deadlines) for s in (source, node)
        ]
        soon_ms = wall_clock_ms() + 100
        for name, theirs, ours in zip(names, *sides, strict=True):
            assert ours == theirs or 0 < theirs[0] < soon_ms, (
                name,
                str(theirs)[:300],
                str(ours)[:300],
            )
            equal += ours == theirs
    for names in pages(node):
        found = call(source, [("EXISTS", name) for name in names])
        for name in itertools.compress(names, [not each for each in found]):
            left_ms = node.execute_command("PTTL", name)
            assert left_ms == -2 or 0 <= left_ms < 100, name
    return equal


def run_import(address: str, cluster: LocalCluster) -> tuple[str, int]:
    """Returns the output and the peak memory of an import that switches when it has caught up."""
    command = [*QUORATE, "import", address, "--servers", ",".join(cluster.servers)]
    output, peak = "", 0
    with subprocess.Popen(
        [*command, "--pause-source", str(PAUSE_S)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            print(f"  {line}", end="", flush=True)
            output += line
            if line.startswith("caught up"):
                peak = memory_bytes(process.pid, "VmHWM")
                process.send_signal(signal.SIGUSR1)
    assert process.returncode == 0, "the import has failed"
    return output, peak


def measure(address: str, redis_pid: int, cluster: LocalCluster, keys: int, rate: float) -> None:
    source = connect(address)
    has_field_deadlines = source.execute_command("COMMAND", "INFO", "HEXPIRE") != [None]
    for first in range(0, keys, 10_000):
        last = min(keys, first + 10_000) - 1
        source.execute_command("EVAL", FILL, 0, first, last, int(has_field_deadlines))
    writer = Writer(address, keys, rate)
    writer.start()
    begun = time.perf_counter()
    output, importer_peak = run_import(address, cluster)
    total_s = time.perf_counter() - begun
    source.execute_command("CLIENT", "KILL", "ID", writer.client_id)
    peaks = [memory_bytes(cluster.pid(node), "VmHWM") for node in cluster.running]
    source_peak = memory_bytes(redis_pid, "VmHWM")

    leader = asyncio.run(cluster.wait_until_serving())
    equal = compare(source, connect(leader.client_address), has_field_deadlines=has_field_deadlines)
    print(f"{output.split(' from ')[0]}: {keys:,} keys, and {LARGE_KEYS} of {keys // 10:,} members")
    print(f"{writer.count:,} writes in {total_s:.1f} s; {equal:,} keys equal, and none differs")
    figures = {"the whole import": f"{total_s:.0f} s"}
    for title, pattern in (
        ("snapshot received and checked", r"received a snapshot .* in (\S+) s"),
        ("loading", r"loaded the snapshot in (\S+) s"),
        ("catching up", r"caught up in (\S+) s"),
        ("pause at the switch", r"the switch took (\S+) s"),
    ):
        figures[title] = f"{re.findall(pattern, output)[0]} s"
    for title, size in (
        ("the import", importer_peak),
        ("the largest node", max(peaks)),
        ("the source", source_peak),
    ):
        figures[f"peak memory of {title}"] = f"{size / 2**20:,.0f} MiB"
    print(f"\n{format_table(['', 'result'], figures.items())}")


def main() -> None:
    built = Path(__file__).parents[2] / "build/redis/bin/redis-server"
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--writes-per-s", type=float, default=1000)
    parser.add_argument(
        "--redis",
        default=shutil.which(built)
        or shutil.which("redis-server")
        or shutil.which("redis-check-rdb"),
        help="the program of Redis 7 or Valkey",
    )
    arguments = parser.parse_args()
    if arguments.redis is None:
        parser.error("there is no redis-server: name one with --redis")
    with (
        tempfile.TemporaryDirectory() as directory,
        running_redis(arguments.redis, directory) as (address, pid),
        LocalCluster.create(Path(directory) / "cluster") as cluster,
    ):
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        measure(address, pid, cluster, arguments.keys, arguments.writes_per_s)


if __name__ == "__main__":
    main()
