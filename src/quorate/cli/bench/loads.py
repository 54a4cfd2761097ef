"""Plans the workloads of `quorate bench`, records their results, and formats the result table.

A plan's size is limited, so that the cluster keeps enough memory for its other clients.
"""

from collections import Counter
from typing import NamedTuple

import click
import msgspec

from quorate.cli.bench.latencies import Latencies, Percentiles
from quorate.cli.common.terminal import format_bytes
from quorate.cli.shell.text import escape

DEFAULT_CONNECTIONS = 50
DEFAULT_KEYS = 10_000
MAX_DATA_BYTES = 256 * 2**20
"""The most memory that the keys may take on each node without `--allow-large`."""
MAX_IN_FLIGHT_BYTES = 64 * 2**20
"""The maximum total size of the values in flight. A node accepts no more than this at once."""

_DEFAULT_DATA_BYTES = 16 * 2**20
_KEY_BYTES = 400
"""The memory of one key with its name and its time to live, without its value."""
_DEFAULT_SHAPES = ((1, 1), (DEFAULT_CONNECTIONS, 1), (DEFAULT_CONNECTIONS, 16))
_COMMANDS = {"writes": ("SET",), "reads": ("GET",), None: ("SET", "GET")}

MAX_ERROR_KINDS = 20
"""Errors beyond this number of distinct texts are counted together."""

LATENCY_HEADINGS = f"{'p50':>8}{'p99':>8}{'p99.9':>8}{'max':>8}"
_KEPT_UP_SHARE = 0.95


# ---------------------------------------------------------------------- the plan


class LoadShape(msgspec.Struct, frozen=True):
    command: str
    """`SET` or `GET`."""
    connections: int
    pipeline: int
    rate: int | None
    """Commands per second, or None for as many as possible."""

    def __str__(self) -> str:
        parts = [self.command, f"{self.connections:,} connection{'s' * (self.connections > 1)}"]
        if self.pipeline > 1:
            parts.append(f"pipelines of {self.pipeline}")
        if self.rate is not None:
            parts.append(f"{self.rate:,} a second")
        return ", ".join(parts)


class Plan(NamedTuple):
    """The loads and keys of one run; `seconds` is the duration of each load."""

    loads: list[LoadShape]
    seconds: float
    keys: int
    value_bytes: int
    spread: bool
    timeout_s: float

    @property
    def data_bytes(self) -> int:
        """The memory that the keys take on each node."""
        return self.keys * (_KEY_BYTES + self.value_bytes)

    @property
    def time_to_live_s(self) -> int:
        """The keys' TTL: the run time plus ten minutes.

        The estimate allows one second of setup per 1,000 keys, and another per MB of values.
        """
        filling_s = self.keys / 1000 + self.keys * self.value_bytes / 1e6
        return round(600 + filling_s + len(self.loads) * (self.seconds + self.timeout_s))


def make_plan(
    *,
    seconds: float,
    only: str | None,
    connections: int | None,
    pipeline: int | None,
    rate: int | None,
    value_bytes: int,
    keys: int | None,
    allow_large: bool,
    spread: bool,
    timeout_s: float,
) -> Plan:
    """Raises `click.UsageError` if the options contradict each other or exceed a limit."""
    if rate is not None and pipeline is not None:
        raise click.UsageError(
            "--rate sends commands when they are due, without waiting for replies: leave out "
            "--pipeline"
        )
    shapes = [(connections or DEFAULT_CONNECTIONS, pipeline or 1)]
    if not (connections or pipeline or rate):
        shapes = [(c, p) for c, p in _DEFAULT_SHAPES if c * p * value_bytes <= MAX_IN_FLIGHT_BYTES]
    in_flight = shapes[0][0] * shapes[0][1] * value_bytes
    if rate is None and in_flight > MAX_IN_FLIGHT_BYTES:
        raise click.UsageError(
            f"this load has {format_bytes(in_flight)} of values in flight at once, and a node "
            f"accepts {format_bytes(MAX_IN_FLIGHT_BYTES)}: lower --connections, --pipeline or "
            "--value-bytes"
        )
    loads = [LoadShape(command, *shape, rate) for command in _COMMANDS[only] for shape in shapes]
    keys = keys or max(1, min(DEFAULT_KEYS, _DEFAULT_DATA_BYTES // (_KEY_BYTES + value_bytes)))
    plan = Plan(loads, seconds, keys, value_bytes, spread, timeout_s)
    if plan.data_bytes > MAX_DATA_BYTES and not allow_large:
        raise click.UsageError(
            f"these keys take {format_bytes(plan.data_bytes)} of memory on each node: lower --keys "
            "or --value-bytes, or add --allow-large if the nodes have that much to spare"
        )
    return plan


# ---------------------------------------------------------------------- results


class LoadTally:
    """Records the outcomes of a load."""

    def __init__(self) -> None:
        self.latencies = Latencies()
        """The latencies of the successful commands."""
        self.errors: Counter[str] = Counter()
        """The number of failed commands for each reason."""

    def answered(self, due_us: int, now_us: int) -> None:
        self.latencies.add(now_us - due_us)

    def failed(self, reason: str, count: int) -> None:
        has_room = reason in self.errors or len(self.errors) < MAX_ERROR_KINDS
        self.errors[reason if has_room else "other errors"] += count


class LoadResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one workload. docs/reference/cli.md describes the fields."""

    load: LoadShape
    servers: list[str]
    seconds: float
    succeeded: int
    per_second: float
    latency_ms: Percentiles | None
    errors: dict[str, int]
    lost_connections: int
    generator_busy: float
    generator_was_limit: bool


# ---------------------------------------------------------------------- the table


def format_latencies(latency_ms: Percentiles | None) -> str:
    """Returns the cells below `LATENCY_HEADINGS`."""
    if latency_ms is None:
        return f"{'-':>8}" * 4
    values = msgspec.structs.astuple(latency_ms)
    return "".join(f"{ms:8.{2 if ms < 10 else 1 if ms < 1000 else 0}f}" for ms in values)


def format_headings(width: int) -> str:
    """Returns two lines; `width` is the length of the longest load name."""
    return (
        f"{'':{width + 12}}{'latency in ms':>32}\n"
        f"{'load':{width}}{'per second':>12}{LATENCY_HEADINGS}{'errors':>9}"
    )


def format_row(result: LoadResult, width: int) -> str:
    return (
        f"{result.load!s:{width}}{result.per_second:12,.0f}{format_latencies(result.latency_ms)}"
        f"{sum(result.errors.values()):9,}{' *' * result.generator_was_limit}"
    )


def notes_on(results: list[LoadResult]) -> list[str]:
    """Returns the lines below the table: errors, and notes on misleading figures."""
    notes = []
    for result in results:
        problems = [f"{n:,} failed: {escape(text.encode())}" for text, n in result.errors.items()]
        if result.lost_connections:
            problems.append(
                f"connections lost: {result.lost_connections:,}; the load ran for "
                f"{result.seconds:.1f} s"
            )
        if result.load.rate is not None and result.per_second < _KEPT_UP_SHARE * result.load.rate:
            problems.append("the rate was not reached, so latency includes the wait in a queue")
        if problems:
            notes += [f"{result.load}:", *(f"  {problem}" for problem in problems)]
    if any(result.generator_was_limit for result in results):
        notes += [
            "* This client was the bottleneck: it was busy or waiting for a CPU nearly all the",
            "  time, so the cluster may do more. Run it on a machine of its own, or run several at",
            "  once and add up their throughput.",
        ]
    return notes
