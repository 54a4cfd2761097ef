"""A complete node without I/O: a replica, its clients' connections, and their commands.

A request passes through `gateway`, `dispatcher`, `admission/` (may it start?), `in_flight/` (get it
executed), the replica and `responder`, in that order. A first reader may skip `features/`.

- `node.py` builds the node from the list of parts in `parts.py`, and `turn.py` runs those parts.
- `definitions/` says what a command is, and `commands/` has those that belong to no feature.
- `connection_table` holds all client connections. `connections/` implements a single connection,
  and `calls/` represents a single call.
- `upkeep/` manages the node's role among its peers. `monitoring/` and `findings/` report on it.
"""
