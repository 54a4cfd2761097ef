"""The parts of `benchmarks.job_rates`: the systems, and applications whose jobs do nothing."""
