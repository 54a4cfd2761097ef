"""Access to the operating system: clocks, files, the network, TLS and object stores.

Servers and clients share this package, so it does not depend on the node.
"""
