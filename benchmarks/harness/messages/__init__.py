"""The publisher and the subscribers of `benchmarks.speed.message_faults`."""
