"""The operating system: clock, files, network, TLS and object stores. It knows no node."""
