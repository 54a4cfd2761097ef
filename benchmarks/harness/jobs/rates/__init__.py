"""The parts of `benchmarks.speed.job_rates`: the systems, and applications with empty jobs."""
