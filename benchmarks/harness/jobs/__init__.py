"""The parts of `benchmarks.speed.jobs`: servers, programs with their queues, and the ledger."""
