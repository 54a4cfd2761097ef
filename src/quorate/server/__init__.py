"""What surrounds a node: sockets, disk, clock and signals.

`driver` is the one loop. `life/` starts and stops a node, and decides whether it founds, joins or
rejoins a cluster. `serve` adds what only a server has: `process/` and `web/`.
"""
