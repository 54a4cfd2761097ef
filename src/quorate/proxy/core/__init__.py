"""The proxy's logic, without I/O.

`proxy` accepts clients, and `watch` reports outages. Each package imports only from the rows below
its own:

| package | contains |
|---|---|
| `commands` | how each command is executed |
| `connection` | a client's life cycle. Start reading at `connection.client` |
| `takes`, `libraries` | the jobs in flight; the timeouts and resends of client libraries |
| `links`, `stream`, `jobs` | ways to the cluster; a client's bytes; rules for job libraries |

**Links.** Each request goes to the cluster over one of four kinds of link:

* `links.shared`: for reads and writes, by all clients with the same login, database and protocol.
  Reads may pass other clients' writes on a second shared link, the *bypass*.
* `libraries.checks`: shared, for `AUTH`, `HELLO`, `SELECT` and `CLIENT`, which the proxy tracks.
* `links.client_links`: the client's own, for blocking commands and changes that are not retried.
* `links.pinned`: tied to one node, for subscriptions, `MONITOR` and tracked reads.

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
