"""Reads the append-only files of Redis and Valkey. Their specification is `aof.c` of Redis.

Up to Redis 6 there is one file. Since Redis 7 a *manifest* lists a *base file*, which has the data
as it was at the last rewrite, and *incr files* with the writes since then. Each file has commands,
RDB data, or RDB data and then commands.
"""
