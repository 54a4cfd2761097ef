"""A node's client sockets. `connection` handles one socket, and `clients` schedules all of them."""
