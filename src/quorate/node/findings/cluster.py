"""Findings about leader, members and level."""

from quorate.node.findings.definition import Family

CLUSTER = Family()
