"""Machines in network namespaces, for benchmarks and tests. `hosts` runs the other modules."""
