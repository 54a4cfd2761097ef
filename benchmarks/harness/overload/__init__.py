"""Slow nodes and impatient clients, for `benchmarks.speed.overload`."""
