"""Prints the latencies of writes and the stalls of event loops as tables."""

from benchmarks.harness.cluster_watch import Span, Stall, is_within
from benchmarks.harness.write_load import Sample


def percentile(ordered: list[float], fraction: float) -> float:
    return ordered[min(len(ordered) - 1, int(len(ordered) * fraction))]


def show_latencies(name: str, latencies: list[float]) -> list[float]:
    """Prints a row, and returns p50, p99 and p99.9 in milliseconds."""
    ordered = sorted(latencies) or [0.0]
    shown = [percentile(ordered, fraction) * 1e3 for fraction in (0.5, 0.99, 0.999)]
    print(
        f"  {name:30} {len(latencies):9,} {shown[0]:9.2f} {shown[1]:9.2f} {shown[2]:9.2f}"
        f" {ordered[-1] * 1e3:9.2f}",
        flush=True,
    )
    return shown


def show_latency_header() -> None:
    print(f"\n{'latency, ms':32} {'writes':>9} {'p50':>9} {'p99':>9} {'p99.9':>9} {'max':>9}")


def show_stall_header() -> None:
    print(f"\n{'event loops, longest ms':32} {'stall':>9} {'CPU':>9} {'gc':>9} {'>20 ms':>9}")


def show_stalls(name: str, stalls: list[Stall]) -> None:
    longest = max((s.seconds for s in stalls), default=0.0)
    work = max((min(s.work, s.seconds) for s in stalls), default=0.0)
    collecting = max((s.collecting for s in stalls), default=0.0)
    long = sum(s.seconds > 0.02 for s in stalls)
    milliseconds = "".join(f" {each * 1e3:9.1f}" for each in (longest, work, collecting))
    print(f"  {name:30}{milliseconds} {long:9}", flush=True)


def show_comparison(sample: Sample, spans: list[Span], start: float) -> None:
    """Compares the writes that were due during a snapshot of any node with the others."""
    during: list[float] = []
    otherwise: list[float] = []
    for due, latency in zip(sample.due, sample.latency, strict=True):
        if due > start + 1:
            (during if is_within(due, spans) else otherwise).append(latency)
    show_latency_header()
    shown = show_latencies("during snapshots", during)
    reference = show_latencies("otherwise", otherwise)
    p50, p99, p999 = (a / b for a, b in zip(shown, reference, strict=True))
    print(f"  ratio: p50 {p50:.2f}, p99 {p99:.2f}, p99.9 {p999:.2f}", flush=True)
