"""The parts of the job benchmarks: the servers, the job libraries, and the ledger."""
