"""The processes of `benchmarks.speed.embedding`."""
