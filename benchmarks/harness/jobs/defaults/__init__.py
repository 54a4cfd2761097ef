"""The parts of `benchmarks.speed.worker_faults`, which runs job libraries with default settings."""
