"""The lifecycle of a server or embedded node: bootstrap, join, rejoin, heal and stop."""
