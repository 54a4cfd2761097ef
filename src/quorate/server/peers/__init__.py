"""A node's connections to the other nodes: `links` keeps all of them up, `connection` is one."""
