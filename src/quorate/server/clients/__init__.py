"""The sockets of a node's clients: `connection` is one of them, `clients` serves them in turn."""
