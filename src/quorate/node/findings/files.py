"""Findings about certificates, secrets and the other files that a node reads at its start."""

from quorate.node.findings.definition import Family

FILES = Family()
