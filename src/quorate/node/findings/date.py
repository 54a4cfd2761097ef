"""Findings about the cluster's date."""

from quorate.node.findings.definition import Family

DATE = Family()
