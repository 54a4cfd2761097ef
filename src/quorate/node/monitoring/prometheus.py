"""What defines a metric, and the text format of Prometheus (0.0.4)."""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from quorate.node.monitoring.histogram import Histogram
from quorate.node.monitoring.sources import Sources

Value = float | Histogram
Samples = Value | Mapping[tuple[str | int, ...], Value] | None
"""One value, or several by the values of their labels; None if there is nothing to report."""
_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n"})


def family_lines(
    name: str, kind: str, meaning: str, labels: tuple[str, ...], samples: Samples
) -> Iterator[str]:
    """Yields the lines of one metric."""
    yield f"# HELP {name} {meaning}"
    yield f"# TYPE {name} {kind}"
    if samples is None:
        return
    by_labels = samples if isinstance(samples, Mapping) else {(): samples}
    for values, value in by_labels.items():
        pairs = ",".join(
            f'{label}="{str(text).translate(_ESCAPES)}"'
            for label, text in zip(labels, values, strict=True)
        )
        braces = f"{{{pairs}}}" if pairs else ""
        if isinstance(value, Histogram):
            bucket = f"{name}_bucket{{{pairs}," if pairs else f"{name}_bucket{{"
            for bound_us, count in value.cumulative():
                yield f'{bucket}le="{bound_us / 1e6}"}} {count}'
            yield f'{bucket}le="+Inf"}} {value.count}'
            yield f"{name}_sum{braces} {value.sum_us / 1e6}"
            yield f"{name}_count{braces} {value.count}"
        else:
            yield f"{name}{braces} {int(value) if isinstance(value, bool) else value}"


class Metric(NamedTuple):
    """One metric.

    Attributes:
        signature: its name, and the names of its labels: `name{one,other}`.
        meaning: its help text.
        read: returns the current values.
        info: the section and field that show its one value in `INFO`, as in `stats.expired_keys`.
    """

    signature: str
    meaning: str
    read: Callable[[Sources], Samples]
    info: str = ""

    @property
    def name(self) -> str:
        return self.signature.partition("{")[0]

    @property
    def labels(self) -> tuple[str, ...]:
        return tuple(self.signature.partition("{")[2].rstrip("}").replace(",", " ").split())

    @property
    def kind(self) -> str:
        """Its type in Prometheus, which follows from the end of its name."""
        if self.name.endswith("_total"):
            return "counter"
        return "histogram" if self.name.endswith("_duration_seconds") else "gauge"
