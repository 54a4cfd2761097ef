"""A deterministic simulator of whole clusters: virtual time, an unreliable network, faulty disks.

It is for Quorate's developers: `lab`, `verification` and `testing` are built on it, and users do
not import it. It runs the production node, storage, codec and Clerk, and replaces only the driver,
the network and the disk. A run's seed determines everything that happens in the run.

| module | contents |
|---|---|
| `cluster` | servers, network and virtual time, controlled by a test or by a random run |
| `machines` | the parts of a server: `driver` does a node's I/O, and `timing` schedules it |
| `client_drivers` | connections and timers for the production clients |
| `settings`, `run_loop` | a random run's options and settings; its two phases |
| `faults` | the faults and their schedule, and the operator that changes membership |
| `checks`, `violations` | the checks for all workloads, and the exceptions that fail a run |
| `recording`, `page` | record a run's events, and show them on a web page |
| `workers` | spreads runs over all CPU cores |
"""
