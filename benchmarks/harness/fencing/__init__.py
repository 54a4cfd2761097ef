"""The parts of `benchmarks.fencing`: contenders, the resource, the faults, and the verdict."""
