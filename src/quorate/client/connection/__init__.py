"""Connections to a single server, blocking or for asyncio, with their TLS and login settings.

The client drivers, the shell and the operator commands use these connections. There is no failover
or retry at this level.
"""
