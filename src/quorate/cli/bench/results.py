"""What `quorate bench` has measured on a cluster, and how it is printed."""

from collections import Counter

import msgspec

from quorate.cli.bench.plan import LoadShape
from quorate.cli.shell.text import escape
from quorate.tools.bench.latencies import Latencies, Percentiles
from quorate.tools.bench.stopwatch import Stopwatch

MAX_ERROR_KINDS = 20
"""Errors beyond this number of distinct texts are counted together."""
BUSY_SHARE = 0.85
"""A generator that was busy for more of the time has probably limited the load."""

LATENCY_HEADINGS = f"{'p50':>8}{'p99':>8}{'p99.9':>8}{'max':>8}"
_KEPT_UP_SHARE = 0.95


class LoadTally:
    """Records the outcomes of a load.

    Attributes:
        latencies: the latencies of successful commands.
        errors: the number of failed commands for each reason.
    """

    def __init__(self) -> None:
        self.latencies = Latencies()
        self.errors: Counter[str] = Counter()

    def answered(self, due_us: int, now_us: int) -> None:
        self.latencies.add(now_us - due_us)

    def failed(self, reason: str, count: int) -> None:
        has_room = reason in self.errors or len(self.errors) < MAX_ERROR_KINDS
        self.errors[reason if has_room else "other errors"] += count


class LoadResult(msgspec.Struct, frozen=True, kw_only=True):
    """One load; docs/reference/cli.md describes the fields."""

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


class ClusterReport(msgspec.Struct, kw_only=True):
    """A whole run, as `--json` prints it; docs/reference/cli.md describes the fields."""

    key_prefix: str
    keys: int
    value_bytes: int
    loads: list[LoadResult] = []
    keys_removed: bool = False


def result_of(
    shape: LoadShape,
    servers: list[str],
    tally: LoadTally,
    stopwatch: Stopwatch,
    *,
    lost_connections: int,
) -> LoadResult:
    """Returns the result of a load that has just ended."""
    seconds, busy = stopwatch.seconds, stopwatch.busy_share
    return LoadResult(
        load=shape,
        servers=servers[: shape.connections],
        seconds=round(seconds, 3),
        succeeded=len(tally.latencies),
        per_second=round(len(tally.latencies) / seconds, 1),
        latency_ms=tally.latencies.percentiles(),
        errors=dict(tally.errors.most_common()),
        lost_connections=lost_connections,
        generator_busy=round(busy, 2),
        generator_was_limit=busy > BUSY_SHARE,
    )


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
            "* This program was the limit: it was busy or waiting for a processor nearly all the",
            "  time, so the cluster may do more. Run it on a machine of its own, or run several at",
            "  once and add up their rates.",
        ]
    return notes
