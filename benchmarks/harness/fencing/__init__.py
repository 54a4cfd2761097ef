"""The parts of `benchmarks.speed.fencing`: contenders, the resource, the faults and the verdict."""
