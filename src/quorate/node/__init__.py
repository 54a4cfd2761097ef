"""A whole node without I/O. `node.py` builds it from the list in `parts.py`; `turn.py` runs it.

- The way of a request: `gateway`, `dispatcher`, `requests/`, `responder`.
- Its clients: `connection_table` has all, `connections/` describes one, and `calls/` one call.
- Features, each with its commands: `backups`, `blocking/`, `local_calls`, `logins/`, `maxmemory`,
  `messages/`, `redis_cluster/`, `tracking/`. The other commands are in `commands/`.
- The node among its peers: `cluster/`, `upkeep/`, `serving`.
- What it reports: `monitoring/`, `findings/`, `refusals`.
"""
