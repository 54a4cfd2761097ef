"""The parts of `benchmarks.instructions`: a cluster in lock step, and callgrind's files."""
