"""A deterministic simulator of whole clusters: virtual time, an unreliable network, faulty disks.

It runs the production node, storage, codec and Clerk; only driver, network and disk are its own.
The seed of a run determines everything that happens in it.

| module | what it is |
|---|---|
| `cluster` | servers, network and virtual time; a test or a world steers it |
| `world`, `foundings` | random runs of that cluster, drawn from a seed (`draws`, `run`, `runner`) |
| `machines` | the parts of a server: `driver` has the steps of a node, `timing` runs them |
| `workloads` | the clients; `mix` chooses those of a run |
| `faults` | what goes wrong, and when |
| `checks` | what has to hold after each event, and at the end |
| `recorder`, `recording` | a run's events, for the page of `quorate swarm` |
"""
