"""Slow nodes and impatient clients, for `benchmarks.overload`."""
