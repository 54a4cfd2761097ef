"""A server process: sockets, disk, clock and signals around a node. Start with `driver`."""
