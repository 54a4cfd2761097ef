"""`quorate swarm`: runs thousands of simulated clusters, and shows one of them on a web page.

| module | contents |
|---|---|
| `command`, `runs`, `rare_events` | the command, its runs, and the events that they count |
| `world` | one random run, built from `quorate.simulator`; start reading here |
| `workloads` | the clients for each feature, with their checks |
| `upgrade`, `grace_periods` | a rolling upgrade, and the automatic raise of the level |
| `foundings` | random runs of a cluster's bootstrap |
| `overload`, `lost_majority`, `unequal_speeds`, `throttled_locks` | busy clusters after some runs |
"""
