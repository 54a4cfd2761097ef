"""A deterministic simulator of whole clusters: virtual time, an unreliable network, faulty disks.

It runs the production node, storage, codec and Clerk; only driver, network and disk are its own.
The seed of a run determines everything that happens in it.

| module | what it is |
|---|---|
| `cluster` | servers, network and virtual time; a test or a world steers it |
| `world`, `foundings` | random runs of that cluster, on one `run_loop` |
| `settings` | the options of a run, and what is drawn from its seed |
| `machines` | the parts of a server: `driver` has the steps of a node, `timing` runs them |
| `workloads` | the clients by subject, each beside the check of its replies |
| `faults` | what goes wrong, and when; upgrades, and the operator that changes the members |
| `checks`, `violations` | what has to hold with any workload, and how a run fails |
| `recording` | a run's events, for the page of `quorate swarm` |
"""
