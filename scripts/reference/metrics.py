"""Generates the tables of limits and metrics in the metrics reference."""

from pathlib import Path

from scripts.reference import REFERENCE, after_written_part

from quorate.node.calls.refusals import LIMITS
from quorate.node.monitoring.metrics import METRICS


def pages() -> dict[Path, str]:
    limits = "".join(f"| `{name}` | {limit.advice} |\n" for name, limit in LIMITS.items())
    metrics = "".join(
        f"| `{each.signature}` | {each.kind} | {each.meaning} |\n" for each in METRICS
    )
    text = (
        f"\n| `limit` | what to do |\n|---|---|\n{limits}"
        f"\n## All metrics\n\n| name and labels | type | meaning |\n|---|---|---|\n{metrics}"
    )
    return after_written_part(REFERENCE / "metrics.md", "`METRICS` and `LIMITS`", text)
