"""String commands, including those for counters, bitmaps and HyperLogLogs."""
