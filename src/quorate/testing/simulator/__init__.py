"""A deterministic simulator of whole clusters: virtual time, an unreliable network, faulty disks.

The simulator runs the production node, storage, codec and Clerk. It replaces only the driver, the
network and the disk. A run's seed determines everything that happens in the run.

| module | contents |
|---|---|
| `cluster` | servers, network and virtual time, controlled by a test or by a random run |
| `world`, `foundings` | random runs of a cluster and of its bootstrap; both use `run_loop` |
| `overload`, `unequal_speeds`, `throttled_locks` | busy clusters that follow some runs |
| `settings` | a run's options, and the random settings derived from its seed |
| `machines` | the parts of a server: `driver` does a node's I/O, and `timing` schedules it |
| `workloads` | the clients for each feature, with the checks on their replies |
| `faults` | the faults and their schedule, upgrades, and the operator that changes membership |
| `checks`, `violations` | the checks for all workloads, and the exceptions that fail a run |
| `recording` | records a run's events for the web page of `quorate swarm` |
"""
