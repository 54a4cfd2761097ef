"""Measures a cluster and a disk, for `quorate bench` and the programs in `benchmarks/`."""
