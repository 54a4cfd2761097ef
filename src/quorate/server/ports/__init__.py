"""The sockets of a server, for clients and for other nodes."""
