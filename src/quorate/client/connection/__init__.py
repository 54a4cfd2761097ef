"""Connections to single servers: one that blocks, one for asyncio, and their TLS and login."""
