"""Findings about replicas that differ."""

from quorate.node.findings.definition import Family

REPLICAS = Family()
