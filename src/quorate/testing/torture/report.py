"""The result of a run as text, and as a web page with latency, throughput and faults over time.

The page is a single file that loads nothing. Its layout is in `page.html`.
"""

import importlib.resources
import math
from collections.abc import Iterator, Sequence

import msgspec

from quorate.cli.common.terminal import format_bytes
from quorate.testing.torture.history import CallStatus
from quorate.testing.torture.results import Bucket, TortureResult

_MAX_EXAMPLES = 5


def render_text(result: TortureResult) -> str:
    parts = (_calls(result), _faults(result), _checks(result))
    return "\n".join([*(line for part in parts for line in (*part, "")), verdict(result)])


def verdict(result: TortureResult) -> str:
    """Returns the line that says whether the run has passed."""
    if result.has_passed:
        return "PASSED: linearizable; no acknowledged write is lost, and none is duplicated"
    if result.statistics.writes == 0:
        return "FAILED: no write was acknowledged"
    return "FAILED: the servers have broken a promise"


def _calls(result: TortureResult) -> Iterator[str]:
    settings, statistics = result.settings, result.statistics
    yield (
        f"{settings.nodes} nodes, seed {settings.seed}, {statistics.seconds:.0f} s, "
        f"{len(result.faults)} faults"
    )
    yield ""
    statuses = statistics.statuses
    yield _row(statistics.acknowledged, f"calls acknowledged ({statistics.writes:,} writes)")
    yield _row(statuses[CallStatus.NOT_EXECUTED], "calls reported as not executed")
    yield _row(statuses[CallStatus.UNKNOWN], "calls of unknown outcome")
    yield _row(
        statuses[CallStatus.DISPROVED],
        "calls of unknown outcome that a later read proved not executed",
    )
    yield _row(result.resent, "commands that redis-py has sent again")
    yield _row(result.transactions, "transactions over several keys, strictly serializable")
    for client in statistics.clients:
        latency = client.latency
        yield (
            f"{client.kind:<11}{client.acknowledged:>8,} acknowledged: p50 {latency.p50:.1f} ms, "
            f"p99 {latency.p99:.0f} ms, longest {latency.longest:,.0f} ms"
        )
    yield f"calls were acknowledged in {statistics.availability:.0%} of the time"
    yield f"longest time without an acknowledged write: {statistics.longest_gap_s:.2f} s"
    yield f"longest time for which this test itself was stalled: {result.longest_stall_s:.2f} s"
    if math.isfinite(result.recovery_s):
        yield f"recovery after the last fault: {result.recovery_s:.1f} s"
    for usage in result.usage:
        excess = "" if usage.is_within_limits else ": TOO MUCH"
        yield (
            f"node {usage.node} used at most {format_bytes(usage.memory_bytes)} of memory and "
            f"{usage.open_files} open files{excess}"
        )


def _faults(result: TortureResult) -> Iterator[str]:
    yield f"{'fault':<24}{'times':>6}{'longest':>10}{'longest gap':>14}{'if alone':>11}"
    for fault in result.statistics.faults:
        alone = "" if fault.alone_gap_s is None else f"{fault.alone_gap_s:>9.2f} s"
        yield (
            f"{fault.kind:<24}{fault.count:>6}{fault.longest_s:>8.1f} s"
            f"{fault.longest_gap_s:>12.2f} s{alone}"
        )


def _checks(result: TortureResult) -> Iterator[str]:
    check = result.check
    errors = check.append_errors
    yield f"{check.operations:,} operations on {check.keys:,} keys were checked"
    for items, text in (
        (errors.lost, "lost: acknowledged, but missing"),
        (errors.duplicated, "duplicated: present more often than sent"),
        (errors.not_executed, "present, although reported as not executed"),
        (errors.unknown, "present, although no client has sent them"),
        (check.differing, "keys with different values on two nodes"),
        (check.undecided, "keys whose check took too long"),
    ):
        examples = "".join(f" {item!r}" for item in items[:_MAX_EXAMPLES])
        yield _row(len(items), f"{text}{':' if examples else ''}{examples}")
    yield _row(len(check.illegal), "keys that are not linearizable")
    yield from check.illegal[:_MAX_EXAMPLES]
    yield _row(len(result.errors), "other errors, such as nodes that ended unexpectedly")
    yield from result.errors[:_MAX_EXAMPLES]


def _row(count: int, text: str) -> str:
    return f"{count:>10,}  {text}"


# ------------------------------------------------------------------ the page


class _Band(msgspec.Struct, frozen=True):
    """A fault, with its begin and end in seconds."""

    kind: str
    begin: float
    end: float
    texts: Sequence[str]


class _TorturePage(msgspec.Struct, frozen=True):
    """The data that the script of `page.html` draws."""

    passed: bool
    verdict: str
    headline: str
    seconds: float
    bucket: float
    buckets: Sequence[Bucket]
    bands: Sequence[_Band]
    report: str


def render_page(result: TortureResult) -> str:
    """Returns the page as HTML."""
    settings, statistics = result.settings, result.statistics
    page = _TorturePage(
        passed=result.has_passed,
        verdict=verdict(result),
        headline=f"{settings.nodes} nodes, {statistics.seconds:.0f} s, seed {settings.seed}: "
        f"{len(result.faults)} faults, {statistics.acknowledged:,} calls acknowledged",
        seconds=statistics.seconds,
        bucket=statistics.bucket_s,
        buckets=statistics.buckets,
        bands=[
            _Band(
                fault.kind,
                round((fault.started - result.started) / 1e6, 2),
                round((fault.ended - result.started) / 1e6, 2),
                fault.messages,
            )
            for fault in result.faults
        ],
        report=render_text(result),
    )
    template = importlib.resources.files(__package__).joinpath("page.html").read_text("utf-8")
    # Without `<`, no text in the data can end the script element.
    data = msgspec.json.encode(page).decode().replace("<", "\\u003c")
    return template.replace("/*DATA*/null", data)
