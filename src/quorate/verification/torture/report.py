"""Computes the statistics of a torture run, and renders its result as text or as a web page.

The page shows latency, throughput and faults over time. It is one self-contained file, built from
the template `page.html`.
"""

import importlib.resources
import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path

import msgspec

from quorate.checker import Kind
from quorate.cli.common.terminal import format_bytes
from quorate.verification.torture.cluster import ProcessUsage
from quorate.verification.torture.faults import InjectedFault
from quorate.verification.torture.history import CallStatus, FinishedCall, HistoryCheck
from quorate.verification.torture.server import PROGRAM

BUCKETS = 400
"""The number of time intervals in the charts."""
_AFTERMATH_US = 2_000_000
"""An outage that starts within this time after a fault is also attributed to that fault."""
_OVERLAP_MARGIN_US = 300_000
"""Faults that are closer to each other than this count as overlapping."""


class Latency(msgspec.Struct, frozen=True):
    """The latency of acknowledged calls in milliseconds."""

    p50: float
    p99: float
    longest: float

    @classmethod
    def of(cls, durations_us: Sequence[int]) -> Latency:
        ordered = sorted(durations_us) or [0]

        def percentile(part: float) -> float:
            return ordered[min(len(ordered) - 1, int(part * len(ordered)))] / 1000

        return cls(percentile(0.5), percentile(0.99), ordered[-1] / 1000)


class ClientStatistics(msgspec.Struct, frozen=True):
    """Statistics about one kind of client."""

    kind: str
    acknowledged: int
    latency: Latency


class FaultStatistics(msgspec.Struct, frozen=True):
    """Statistics about one kind of fault."""

    kind: str
    count: int
    longest_s: float
    """The longest time until the cluster had recovered."""
    longest_gap_s: float
    """The longest time without an acknowledged write, during or soon after such a fault."""
    alone_gap_s: float | None
    """The longest such gap among faults that overlapped no other, or None if all overlapped."""


class Bucket(msgspec.Struct, frozen=True, array_like=True):
    """Statistics about the calls that finished in one time interval."""

    acknowledged: float
    """Acknowledged calls per second."""
    failed: float
    """Unacknowledged calls per second."""
    latency: Latency | None
    """The latency of the acknowledged calls; None if there were none."""


class TortureStatistics(msgspec.Struct, frozen=True, kw_only=True):
    seconds: float
    statuses: dict[CallStatus, int]
    reads: int
    """How many of the acknowledged calls were reads."""
    longest_gap_s: float
    """The longest time without an acknowledged write."""
    availability: float
    """The fraction of buckets that contain an acknowledged call."""
    clients: tuple[ClientStatistics, ...]
    faults: tuple[FaultStatistics, ...]
    bucket_s: float
    buckets: tuple[Bucket, ...]

    @property
    def acknowledged(self) -> int:
        return self.statuses[CallStatus.ACKNOWLEDGED]

    @property
    def writes(self) -> int:
        """How many writes were acknowledged."""
        return self.acknowledged - self.reads


class TortureSettings(msgspec.Struct, frozen=True, kw_only=True):
    seconds: float
    """How long faults are injected."""
    nodes: int
    seed: int
    """Determines the kinds of faults and their order. The affected node also depends on timing."""
    directory: Path
    program: tuple[str, ...] = PROGRAM
    """The command that each server runs."""


class TortureResult(msgspec.Struct, frozen=True, kw_only=True):
    settings: TortureSettings
    started: int
    """When the clients started, in microseconds on the same clock as `faults`."""
    statistics: TortureStatistics
    faults: tuple[InjectedFault, ...]
    check: HistoryCheck
    resent: int
    """The number of retries by redis-py."""
    transactions: int
    recovery_s: float
    """How long the cluster took to recover after the last fault."""
    longest_stall_s: float
    """The longest time for which the event loop of this process was blocked."""
    usage: tuple[ProcessUsage, ...]
    errors: tuple[str, ...]
    """All errors that `check` does not cover."""

    @property
    def has_passed(self) -> bool:
        """Whether there are acknowledged writes and no errors of any kind."""
        is_within_limits = all(usage.is_within_limits for usage in self.usage)
        has_errors = bool(self.errors) or not self.check.has_passed
        return self.statistics.writes > 0 and is_within_limits and not has_errors


# ---------------------------------------------------------------------- statistics


def compute_statistics(
    calls: Sequence[FinishedCall], faults: Sequence[InjectedFault], started: int, ended: int
) -> TortureStatistics:
    """Computes the statistics of the time between `started` and `ended` (microseconds)."""
    acknowledged = [call for call in calls if call.status is CallStatus.ACKNOWLEDGED]
    writes = sorted(call.finished for call in acknowledged if call.kind is not Kind.GET)
    statuses = Counter(call.status for call in calls)
    buckets = _buckets(calls, started, ended)
    return TortureStatistics(
        seconds=(ended - started) / 1e6,
        statuses={status: statuses[status] for status in CallStatus},
        reads=sum(call.kind is Kind.GET for call in acknowledged),
        longest_gap_s=_longest_gap_us([started, *writes, ended]) / 1e6,
        availability=sum(bucket.latency is not None for bucket in buckets) / BUCKETS,
        clients=_client_statistics(acknowledged),
        faults=_fault_statistics(faults, writes),
        bucket_s=(ended - started) / 1e6 / BUCKETS,
        buckets=buckets,
    )


def _client_statistics(acknowledged: Sequence[FinishedCall]) -> tuple[ClientStatistics, ...]:
    durations: dict[str, list[int]] = defaultdict(list)
    for call in acknowledged:
        kind = call.client.rpartition("-")[0]  # client names look like `redis-py-1`
        durations[kind].append(call.duration)
    return tuple(
        ClientStatistics(kind, len(own), Latency.of(own)) for kind, own in sorted(durations.items())
    )


def _fault_statistics(
    faults: Sequence[InjectedFault], writes: Sequence[int]
) -> tuple[FaultStatistics, ...]:
    by_kind: dict[str, list[InjectedFault]] = defaultdict(list)
    for fault in faults:
        by_kind[fault.kind].append(fault)
    return tuple(
        FaultStatistics(
            kind,
            len(own),
            max(fault.ended - fault.started for fault in own) / 1e6,
            max(_gap_around_us(fault, writes, _AFTERMATH_US) for fault in own) / 1e6,
            max(
                (
                    _gap_around_us(fault, writes, 0) / 1e6
                    for fault in own
                    if not _overlaps_another(fault, faults)
                ),
                default=None,
            ),
        )
        for kind, own in sorted(by_kind.items())
    )


def _overlaps_another(fault: InjectedFault, faults: Sequence[InjectedFault]) -> bool:
    return any(
        other is not fault
        and other.started <= fault.ended + _OVERLAP_MARGIN_US
        and fault.started <= other.ended + _OVERLAP_MARGIN_US
        for other in faults
    )


def _gap_around_us(fault: InjectedFault, writes: Sequence[int], aftermath_us: int) -> int:
    """Returns the longest time between two writes that overlaps the fault or its aftermath."""
    first = max(0, bisect_left(writes, fault.started) - 1)
    last = bisect_right(writes, fault.ended + aftermath_us)
    return _longest_gap_us(writes[first : last + 1])


def _longest_gap_us(times: Sequence[int]) -> int:
    return max((later - earlier for earlier, later in pairwise(times)), default=0)


def _buckets(calls: Sequence[FinishedCall], started: int, ended: int) -> tuple[Bucket, ...]:
    durations: list[list[int]] = [[] for _ in range(BUCKETS)]
    failed = [0] * BUCKETS
    width = max(1, (ended - started) // BUCKETS + 1)
    for call in calls:
        position = min(BUCKETS - 1, max(0, (call.finished - started) // width))
        if call.status is CallStatus.ACKNOWLEDGED:
            durations[position].append(call.duration)
        else:
            failed[position] += 1
    return tuple(
        Bucket(len(own) * 1e6 / width, count * 1e6 / width, Latency.of(own) if own else None)
        for own, count in zip(durations, failed, strict=True)
    )


# ---------------------------------------------------------------------- the text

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
    return "FAILED: the servers have violated a guarantee"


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
    yield _row(result.resent, "commands that redis-py has retried")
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
    yield _row(len(result.errors), "other errors, such as nodes that exited unexpectedly")
    yield from result.errors[:_MAX_EXAMPLES]


def _row(count: int, text: str) -> str:
    return f"{count:>10,}  {text}"


# ------------------------------------------------------------------ the page


class _Band(msgspec.Struct, frozen=True):
    """A fault in the chart, with its start and end in seconds."""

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
    # Escape `<`, so that text in the data cannot close the script element.
    data = msgspec.json.encode(page).decode().replace("<", "\\u003c")
    return template.replace("/*DATA*/null", data)
