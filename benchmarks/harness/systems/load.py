"""Puts the same load on each system, and measures rate, latency and CPU time.

The load comes from the generator in `benchmarks/harness/load/`, which is compiled at its first use.
"""

import bisect
import contextlib
import functools
import itertools
import json
import os
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.systems.system import NotInstalledError, Protocol, System, find_program

KEYS = 10_000
VALUE_BYTES = 64
WARM_UP_S = 0.05
"""Keeps the first requests of new connections out of the latencies."""
_MAX_WRITING_S = 3600
_PERCENTILES = (0.5, 0.99, 0.999)
_SOURCES = Path(__file__).parents[1] / "load"
BUILD = Path(__file__).parents[3] / "build"


class LoadError(RuntimeError):
    """A request has failed, so the load has no result."""


class Load(NamedTuple):
    """What the clients do.

    Attributes:
        operation: `SET`, `GET` or `FILL`; for RESP also `SET EX` and `INCR`; except for ZooKeeper
            also `MULTI`, a transaction of four commands. See `fill` for those that need keys.
            `load/resp.c` has the commands of these and all others. `coordination_loads` prepares
            `watch` and `lock`.
        connections: the number of connections.
        pipeline: how many requests each connection sends at once.
        is_spread: whether the connections are spread over all nodes, not only to the leader.
        keys: the number of different keys.
        value_bytes: the size of each value.
        is_in_order: whether the keys are used in order, not at random.
        arguments: what the operation's commands need besides keys and values.
        setup: the commands that have to run once before the first operation.
        watchers: for `watch`, how many connections receive each write.
        pause_s: the time before each write of `watch`, or for which a `lock` is held.
        writers: how many more connections send `SET` meanwhile. Their operations are not counted.
    """

    operation: str
    connections: int
    pipeline: int = 1
    is_spread: bool = False
    keys: int = KEYS
    value_bytes: int = VALUE_BYTES
    is_in_order: bool = False
    arguments: tuple[str, ...] = ()
    setup: tuple[tuple[str, ...], ...] = ()
    watchers: int = 0
    pause_s: float = 0
    writers: int = 0


class Sample(NamedTuple):
    """The result of a load.

    Attributes:
        operations: the number of completed operations.
        seconds: the duration.
        latencies_us: the number of operations with each latency.
        server_cpu_s: the CPU time of all servers.
        client_cpu_s: the CPU time of the load generator.
    """

    operations: int
    seconds: float
    latencies_us: dict[int, int]
    server_cpu_s: float
    client_cpu_s: float

    @property
    def rate(self) -> float:
        """Operations per second."""
        return self.operations / self.seconds

    @property
    def server_cpu_us(self) -> float:
        """The CPU time of all servers for each operation."""
        return self.server_cpu_s / self.operations * 1e6

    @property
    def client_cpu_us(self) -> float:
        """The CPU time of the load generator for each operation."""
        return self.client_cpu_s / self.operations * 1e6

    @property
    def percentiles_ms(self) -> tuple[float, ...]:
        """The 50th, 99th and 99.9th percentile of the latency."""
        return percentiles_ms([self])


def percentiles_ms(samples: Iterable[Sample]) -> tuple[float, ...]:
    """Returns p50, p99 and p99.9 of the latencies of all operations in the samples."""
    counts: Counter[int] = Counter()
    for sample in samples:
        counts.update(sample.latencies_us)
    latencies = sorted(counts)
    ranks = list(itertools.accumulate(counts[latency] for latency in latencies))
    return tuple(
        latencies[bisect.bisect_left(ranks, share * ranks[-1])] / 1000 for share in _PERCENTILES
    )


def run_load(
    system: System, load: Load, *, seconds: float | None = None, operations: int | None = None
) -> Sample:
    """Puts a load on a running system, until the seconds or the operations are used up.

    Without a number of operations, `WARM_UP_S` come first and are not counted.

    Raises:
        LoadError: a request has failed.
    """
    limits = [f"--warm-up={WARM_UP_S}" if operations is None else f"--operations={operations}"]
    if seconds is not None:
        limits.append(f"--seconds={seconds}")
    with _writing(system, load), _start_generator(system, load, limits) as process:
        try:
            # The servers' work for new connections and for the warm-up does not count.
            output = process.stdout.readline()
            cpu_before_s = system.cpu_s
            output += process.stdout.readline()
            cpu_s = system.cpu_s - cpu_before_s
            errors = process.stderr.read()
        except BaseException:
            process.kill()
            raise
    if process.returncode != 0:
        raise LoadError(f"{system.name}, {load}: {errors.strip()}")
    result = json.loads(output)
    return Sample(
        operations=result["operations"],
        seconds=result["ended_s"] - result["began_s"],
        latencies_us=dict(result["latencies_us"]),
        server_cpu_s=cpu_s,
        client_cpu_s=result["cpu_s"],
    )


def _start_generator(system: System, load: Load, limits: Sequence[str]) -> subprocess.Popen[str]:
    servers = system.servers if load.is_spread else system.servers[:1]
    command = [*generator_command(system.protocol, servers, load), *limits]
    if system.needs_waitaof:
        command.append("--waitaof")
    environment = dict(os.environb)
    if system.ca is not None:
        command.append(f"--ca={system.ca}")
    if system.access.password is not None:
        environment[b"LOAD_PASSWORD"] = system.access.password
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True, env=environment)


@contextlib.contextmanager
def _writing(system: System, load: Load) -> Iterator[None]:
    """Runs the load's writers, if it has any."""
    if not load.writers:
        yield
        return
    writes = load._replace(operation="SET", connections=load.writers)
    with _start_generator(system, writes, [f"--seconds={_MAX_WRITING_S}"]) as process:
        try:
            process.stdout.readline()  # they have connected
            yield
            if process.poll() is not None:
                raise LoadError(f"{system.name}, {writes}: {process.stderr.read().strip()}")
        finally:
            process.kill()


def fill(system: System, *, keys: int = KEYS, value_bytes: int = VALUE_BYTES) -> None:
    """Writes each key once. `GET`, `MULTI` and ZooKeeper's `SET` fail on a missing key."""
    load = Load("FILL", 50, pipeline=16, keys=keys, value_bytes=value_bytes, is_in_order=True)
    run_load(system, load, operations=keys)


def generator_command(protocol: Protocol, servers: Sequence[str], load: Load) -> list[str]:
    """Returns the command for a load, which still needs `--seconds` or `--operations`."""
    return [
        str(_compile_generator()),
        f"--protocol={protocol.value}",
        *(f"--server={server}" for server in servers),
        f"--operation={load.operation}",
        f"--connections={load.connections}",
        f"--pipeline={load.pipeline}",
        f"--keys={load.keys}",
        f"--value-bytes={load.value_bytes}",
        f"--watchers={load.watchers}",
        f"--pause={load.pause_s}",
        *(["--in-order"] if load.is_in_order else []),
        *(f"--argument={argument}" for argument in load.arguments),
    ]


def find_compiler() -> str:
    """Returns a compiler that can build the generator, or raises `NotInstalledError`."""
    hint = "the load generator needs a C compiler and OpenSSL: apt-get install gcc libssl-dev"
    compiler = find_program(["cc"], hint)
    headers = subprocess.run([compiler, "-E", _SOURCES / "tls.c"], capture_output=True, check=False)
    if headers.returncode != 0:
        raise NotInstalledError(hint)
    return compiler


def compile_c(name: str, *arguments: str | Path) -> Path:
    """Runs the compiler with these sources and options, and returns its output in `build/`."""
    BUILD.mkdir(exist_ok=True)
    new = BUILD / f"{name}.{os.getpid()}"  # another process may be running the old one
    subprocess.run([find_compiler(), "-O2", "-Wall", "-Wextra", "-o", new, *arguments], check=True)
    return new.replace(BUILD / name)


@functools.cache
def _compile_generator() -> Path:
    return compile_c("load", *sorted(_SOURCES.glob("*.c")), "-lssl", "-lcrypto")
