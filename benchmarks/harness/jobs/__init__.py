"""The parts of `benchmarks.jobs`: the servers, the programs with their queues, and the ledger."""
