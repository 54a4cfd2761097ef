"""The sockets of a node, for clients and for other nodes."""
