"""The processes of `benchmarks.embedding`."""
