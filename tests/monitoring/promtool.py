"""Prometheus's own checker, and a reader of its text format."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from quorate.node.monitoring.metrics import METRICS

DEPLOYED = Path(__file__).parents[2] / "deploy/monitoring"
_UNPACKED = Path(__file__).parents[2] / "build/prometheus/usr/bin/promtool"
_PROMTOOL = shutil.which(_UNPACKED) or shutil.which("promtool")
needs_promtool = pytest.mark.skipif(
    _PROMTOOL is None, reason="needs promtool: run `make install-test-programs`"
)


def promtool(*arguments, text=None):
    done = subprocess.run(
        [_PROMTOOL, *map(str, arguments)], input=text, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def samples(text):
    """Returns the values of a reply to `QUORATE.METRICS`, by name and labels."""
    lines = [line.rpartition(" ") for line in text.splitlines() if not line.startswith("#")]
    return {series: float(value) for series, _, value in lines}


def check_names(query):
    """Checks that a query names only metrics that exist, and selects only by their labels."""
    of_proxy = ["commands", "lost_elements", "lost_messages"]
    of_proxy += ["overload_rejections", "unrecovered_takes"]
    labels = {"up": ()} | {f"quorate_proxy_{name}_total": () for name in of_proxy}
    for metric in METRICS:
        if metric.kind == "histogram":
            labels[f"{metric.name}_bucket"] = (*metric.labels, "le")
            labels[f"{metric.name}_sum"] = labels[f"{metric.name}_count"] = metric.labels
        else:
            labels[metric.name] = metric.labels
    named = re.findall(r"\b(up\b|(?:quorate|process)_\w+)(\{[^}]*\})?", query)
    assert named, query
    for name, selector in named:
        assert name in labels, query
        assert set(re.findall(r"(\w+)[=!]", selector)) <= {"instance", "job", *labels[name]}, query
