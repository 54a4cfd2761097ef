"""A complete node without I/O: a replica, its clients' connections, and their commands.

`node.py` builds the node from the list of parts in `parts.py`, and `turn.py` runs those parts.

- A request passes through `gateway`, `dispatcher`, `requests/` and `responder`, in that order.
- `connection_table` holds all client connections. `connections/` implements a single connection,
  and `calls/` represents a single call.
- These features each include their own commands: `backups`, `blocking/`, `local_calls`, `logins/`,
  `maxmemory`, `pubsub/`, `redis_cluster/`, `tracking/`. The other commands are in `commands/`.
- `cluster/`, `upkeep/` and `serving` manage the node's role among its peers.
- `monitoring/`, `findings/` and `refusals` report on the node's state.
"""
