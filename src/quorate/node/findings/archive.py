"""Findings about the archive."""

from quorate.node.findings.definition import Family

ARCHIVE = Family()
