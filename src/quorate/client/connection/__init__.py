"""A client's connection to one node: socket, TLS and login."""
