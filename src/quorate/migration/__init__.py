"""`quorate import`: a client that copies data from files or a running Redis into a cluster.

`files/` imports files, and `live/` imports from a running server. Both get their options from an
`ImportContext`. Both read their records twice: first to check them without writing anything, and
then to load them (`loader`).

`settings/` names or copies settings and users, and `check/` predicts whether an import will work.

`target` is the connection to the Quorate cluster, and `source` is the connection to a running
Redis. The import keeps its per-key state on disk, in the `ledger`.
"""
