"""The results of `benchmarks.speed.comparison` as Markdown."""

from collections.abc import Callable, Iterable, Sequence
from statistics import median

from benchmarks.harness.systems.load import Sample, percentiles_ms
from benchmarks.harness.systems.other_systems import ReplicatedRedis
from benchmarks.harness.systems.program_loads import TITLES
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import Results, format_ratio


def program_table(results: Results) -> str:
    rows = []
    for load, samples in results.items():
        both = (samples[Quorate.name], samples[ReplicatedRedis.name])
        ratio = format_ratio(*([sample.rate for sample in each] for each in both))
        cpu = " / ".join(f"{_mean_server_cpu_us(each):,.0f}" for each in both)
        rows.append([TITLES[load], *map(_rate, both), ratio, cpu])
    title = (
        "Operations per second from 50 connections (median), their ratio with its 95% interval, "
        "and the CPU time per operation, summed over three servers"
    )
    columns = ["load", Quorate.name, ReplicatedRedis.name, "ratio", "µs, Quorate / Redis"]
    return _table(title, columns, rows)


def load_tables(results: Results, systems: Sequence[str]) -> list[str]:
    def by_system(title: str, cell: Callable[[list[Sample]], str], note: str = "") -> str:
        rows = [
            [load + note, *(cell(samples[name]) if name in samples else "" for name in systems)]
            for load, samples in results.items()
        ]
        return _table(title, ["load", *systems], rows)

    tables = [by_system("Operations per second, median of the rounds", _rate)]
    if Quorate.name in systems and len(systems) > 1:
        tables.append(_ratio_table(results, [name for name in systems if name != Quorate.name]))
    return [
        *tables,
        by_system("Latency of the operations of all rounds", _latency, ": p50 / p99, ms"),
        by_system("Its tail", lambda samples: f"{percentiles_ms(samples)[2]:.1f}", ": p99.9, ms"),
        by_system("CPU time per operation in µs, all servers / load generator", _cpu),
    ]


def outage_table(outages_s: dict[str, list[float]]) -> str:
    rows = [
        [
            f"from `kill -9` of the leader to the next write: {name}, ms",
            *(f"{pick(times) * 1000:,.0f}" for times in outages_s.values()),
        ]
        for name, pick in (("median", median), ("shortest", min), ("longest", max))
    ]
    return _table("Time without service", ["", *outages_s], rows)


def _ratio_table(results: Results, others: Sequence[str]) -> str:
    rows = [
        [load, *(_ratio(samples[Quorate.name], samples.get(name, [])) for name in others)]
        for load, samples in results.items()
    ]
    title = "Quorate's throughput divided by the other system's in the same round, median (range)"
    return _table(title, ["load", *others], rows)


def _ratio(ours: list[Sample], theirs: list[Sample]) -> str:
    if not theirs:
        return ""
    ratios = [our.rate / their.rate for our, their in zip(ours, theirs, strict=True)]
    return f"{median(ratios):.2f} ({min(ratios):.2f} - {max(ratios):.2f})"


def _rate(samples: list[Sample]) -> str:
    return f"{median(sample.rate for sample in samples):,.0f}"


def _latency(samples: list[Sample]) -> str:
    return " / ".join(f"{latency:.1f}" for latency in percentiles_ms(samples)[:2])


def _mean_server_cpu_us(samples: list[Sample]) -> float:
    """A median would leave out the turns with a snapshot."""
    return sum(s.server_cpu_s for s in samples) / sum(s.operations for s in samples) * 1e6


def _cpu(samples: list[Sample]) -> str:
    servers = median(sample.server_cpu_us for sample in samples)
    return f"{servers:.1f} / {median(sample.client_cpu_us for sample in samples):.1f}"


def _table(title: str, columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return f"{title}:\n\n{format_table(columns, rows)}"
