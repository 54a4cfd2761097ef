"""The programs of `benchmarks.backlogs`."""
