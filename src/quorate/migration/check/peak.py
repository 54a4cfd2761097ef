"""Estimates how large a source's data has been, because healthy job queues are usually empty.

Redis remembers only the highest memory usage since it started. It does not say which keys were
there, or how much of that memory was buffers. So all memory that it has freed since counts as data.

The peaks of several shards are added up, because they may have coincided.
"""

from quorate.migration.check.report import CheckReport, in_mib
from quorate.migration.source import Source, fields_of
from quorate.wire.resp_limits import MIB

_LEAST_FACTOR = 1.3
"""The growth of short strings in Quorate. Job queues grow less (docs/operate/deploy/sizing.md)."""
_REPRESENTATIVE_BYTES = 8 * MIB
"""Less data than this says little about the keys that are gone."""


def statistics_of(source: Source) -> dict[str, int]:
    """Returns the numeric fields of `INFO`, or none if the source hides them."""
    (reply,) = source.call([[b"INFO"]])
    return {name: int(value) for name, value in fields_of(reply).items() if value.isdecimal()}


def freed_since_peak(
    source: Source, before_scan: dict[str, int], report: CheckReport
) -> int | None:
    """Returns how far the source is below its peak, or None if the source does not say."""
    if not {"used_memory", "used_memory_peak"} <= before_scan.keys():
        report.gap(
            "the source's peak: INFO does not show used_memory_peak, so scale the size by the peak "
            "in your own monitoring"
        )
        return None
    if before_scan.get("uptime_in_days") == 0:
        report.note("the source started less than a day ago, so it may not have reached its peak")
    used = before_scan["used_memory"]
    # A queue may have drained before the scan reached it.
    used = min(used, statistics_of(source).get("used_memory", used))
    peak, limit = before_scan["used_memory_peak"], before_scan.get("maxmemory", 0)
    if 0 < limit < peak and not source.is_replica:  # a replica ignores its own limit
        report.note(
            f"the peak of {source.address} counts only up to its maxmemory of {in_mib(limit)}, "
            f"although it has used {in_mib(peak)}"
        )
        peak = limit
    return max(0, peak - used)


def size_at_peak(*, size: int, usage: int, freed: int) -> int:
    """Returns the size in Quorate, if the keys that are gone resemble those that remain.

    Args:
        size: the present keys' size in Quorate.
        usage: their size in the source.
        freed: the memory that the source has freed since its peak.
    """
    return size + int(freed * max(_LEAST_FACTOR, size / max(usage, _REPRESENTATIVE_BYTES)))
