"""The proxy's logic, without I/O.

`proxy` accepts clients. Start reading at `client`, which implements a client's life cycle and
connects its parts: `input`, `output` and the limit on these `buffers`, the connection's `context`
and `open_transaction`, the `grouping` of commands, the timeouts of its `pipeline`, the `execution`
of its current command, its `client_links`, and the `invalidations` for its cache. A part's state
changes only in its own methods.

`commands` decides how each command is executed, with the help of `writes`, `transactions`,
`blocking`, `logins`, `client_commands`, `pool_checks`, `caches`, `asking`, `reserve` and
`rejections`. Requests reach the nodes through `links`, `checks` and `pinned`. `waiters`,
`late_messages` and the rules for `jobs` are shared by all clients. `takes` owns the jobs in flight.

**Links.** Each request goes to the cluster over one of four kinds of link:

* `links`: shared by clients with the same login, database and protocol, for reads and writes.
* `checks`: shared, for `AUTH`, `HELLO`, `SELECT` and `CLIENT`, whose effect the proxy keeps.
* `client_links`: the client's own, for blocking commands and changes that no session can retry.
* `pinned`: tied to one node, for subscriptions, `MONITOR` and tracked reads.

Requests on different links can overtake each other. `writes`, `caches` and `invalidations` restore
the order that applications rely on.

**Libraries** are written for Redis's outages, which are closed connections and silence. Most treat
an error reply as final, so an error for a harmless command can cancel the important write after it.
To handle such a case, prefer these means, in this order. None affects the replicated state.

1. A rule for all clients, such as passing a pool's `PING` (`pool_checks`).
2. What the client announces (`protocol.client_libraries`, which nodes also use).
3. A setting in the library's guide.
4. A guess from the traffic. A wrong guess must be harmless, as `jobs.rules` explains.
"""
