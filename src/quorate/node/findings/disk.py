"""Findings about a node's disk and snapshots."""

from quorate.node.findings.definition import Family

DISK = Family()
