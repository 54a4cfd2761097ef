"""The systems that the benchmarks measure, and the load that they put on them."""
