"""The Python clients of a Quorate cluster.

`clerk` and `redis_py` contain the public APIs. Both are built on `core`, which handles failover,
retries and sessions without doing I/O. `drivers` runs that logic on real sockets, in threads or in
asyncio. `connection` talks to a single server.
"""
