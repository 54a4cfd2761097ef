"""Measurements of Quorate; README.md lists them."""

from pathlib import Path

SUBJECTS = {
    "speed": "Throughput and latency of real clusters",
    "sizes": "Large data, snapshots and memory",
    "micro": "Single parts, within one process",
}
"""The folders with programs. `harness/` has what they share."""

# The manual of 0.7.0 shows commands without the folder, such as `python -m benchmarks.jobs`.
__path__ += [str(Path(__file__).with_name(folder)) for folder in SUBJECTS]
