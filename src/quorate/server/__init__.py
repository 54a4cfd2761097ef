"""Runs the sans-I/O node on real sockets, a disk, a clock and signals.

`driver` is the main loop. `life/` starts and stops a node, and decides whether it bootstraps, joins
or rejoins a cluster. `serve` adds the parts that embedded nodes lack: `process/` and `web/`.
"""
