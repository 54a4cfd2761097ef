"""`quorate import`: a client that writes files, or a running Redis, into a cluster.

`files/` and `live/` each run an `ImportJob`. Both read their records twice: first to check them
without a write, then to load them (`loader`). `target` is the connection to the cluster, and
`source` that to a running Redis. What an import remembers for each key is on disk, in the `ledger`.
"""
