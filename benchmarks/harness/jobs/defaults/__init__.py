"""The parts of `benchmarks.worker_faults`, which runs job libraries with default settings."""
