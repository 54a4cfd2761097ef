"""The commands on strings, and on the counters, bits and HyperLogLogs in them."""
