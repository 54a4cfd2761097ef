"""`quorate proxy`, which makes a cluster look like one Redis server that survives node failures.

`core/` contains the logic and does no I/O. `server` provides the sockets, signals and clock.
"""
