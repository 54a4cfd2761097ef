"""The parts of `benchmarks.speed.fencing`: contenders, resource, faults and verdict."""
