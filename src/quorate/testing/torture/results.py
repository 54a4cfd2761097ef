"""The settings and the result of a run, with statistics about calls and faults."""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

import msgspec

from quorate.testing.checker import Kind
from quorate.testing.torture.cluster import ProcessUsage
from quorate.testing.torture.faults import InjectedFault
from quorate.testing.torture.history import CallStatus, FinishedCall
from quorate.testing.torture.history_check import HistoryCheck
from quorate.testing.torture.server import PROGRAM

BUCKETS = 400
"""How many buckets the charts have."""
_AFTERMATH_US = 2_000_000
"""A gap in the service that begins within this time after a fault is attributed to it too."""
_OVERLAP_MARGIN_US = 300_000
"""Faults that are closer to each other than this count as overlapping."""


class Latency(msgspec.Struct, frozen=True):
    """The latency of acknowledged calls in milliseconds."""

    p50: float
    p99: float
    longest: float

    @classmethod
    def of(cls, durations_us: Sequence[int]) -> "Latency":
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
    """Statistics about one kind of fault.

    Attributes:
        kind: the kind of fault.
        count: how often it was injected.
        longest_s: the longest time until the cluster had recovered.
        longest_gap_s: the longest time without an acknowledged write, during or soon after one.
        alone_gap_s: the longest gap of a fault that overlapped with no other; None if all did.
    """

    kind: str
    count: int
    longest_s: float
    longest_gap_s: float
    alone_gap_s: float | None


class Bucket(msgspec.Struct, frozen=True, array_like=True):
    """The calls that finished in a part of the time.

    Attributes:
        acknowledged: acknowledged calls per second.
        failed: other calls per second.
        latency: the latency of the acknowledged calls; None if there were none.
    """

    acknowledged: float
    failed: float
    latency: Latency | None


class TortureStatistics(msgspec.Struct, frozen=True, kw_only=True):
    """Statistics about a run.

    Attributes:
        seconds: the duration.
        statuses: the number of calls by status.
        reads: how many of the acknowledged calls were reads.
        longest_gap_s: the longest time without an acknowledged write.
        availability: the part of the buckets with an acknowledged call.
        clients: by kind of client.
        faults: by kind of fault.
        bucket_s: the duration of a bucket.
        buckets: the calls over time.
    """

    seconds: float
    statuses: dict[CallStatus, int]
    reads: int
    longest_gap_s: float
    availability: float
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
    """The settings of a run.

    Attributes:
        seconds: how long faults are injected.
        nodes: the number of servers.
        seed: decides the kinds of faults and their order; which node they hit also depends on
            timing.
        directory: for data and logs.
        program: the command that each server runs.
    """

    seconds: float
    nodes: int
    seed: int
    directory: Path
    program: tuple[str, ...] = PROGRAM


class TortureResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a run.

    Attributes:
        settings: the settings.
        started: when the clients started, in microseconds of the clock of `faults`.
        statistics: statistics about calls and faults.
        faults: all faults, in the order in which they were injected.
        check: the check of the histories.
        resent: how many commands redis-py has sent again.
        transactions: how many transactions were executed.
        recovery_s: how long the cluster took to recover after the last fault.
        longest_stall_s: the longest time for which the event loop of this process was blocked.
        usage: the memory and files that the servers used.
        errors: all other errors.
    """

    settings: TortureSettings
    started: int
    statistics: TortureStatistics
    faults: tuple[InjectedFault, ...]
    check: HistoryCheck
    resent: int
    transactions: int
    recovery_s: float
    longest_stall_s: float
    usage: tuple[ProcessUsage, ...]
    errors: tuple[str, ...]

    @property
    def has_passed(self) -> bool:
        """Whether there are acknowledged writes and no errors of any kind."""
        is_within_limits = all(usage.is_within_limits for usage in self.usage)
        has_errors = bool(self.errors) or not self.check.has_passed
        return self.statistics.writes > 0 and is_within_limits and not has_errors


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
        kind = call.client.rpartition("-")[0]  # of names such as `redis-py-1`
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
