"""Measurements of Quorate; README.md lists them."""

SUBJECTS = {
    "speed": "Throughput and latency of real clusters",
    "sizes": "Large data, snapshots and memory",
    "micro": "Single parts, within one process",
}
"""The folders with programs. `harness/` has what they share."""
