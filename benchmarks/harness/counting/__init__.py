"""The parts of `benchmarks.speed.instructions`: a cluster in lock step, and callgrind's files."""
