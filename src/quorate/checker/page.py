"""Renders the result of a linearizability check as a web page (docs/checker.md)."""

from quorate.testing.checker.explanation import render

__all__ = ["render"]
