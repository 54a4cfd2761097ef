"""The programs of `benchmarks.sizes.backlogs`."""
