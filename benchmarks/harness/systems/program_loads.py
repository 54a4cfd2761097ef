"""The loads that programs send: values with a time to live, transactions, scripts and queues.

`load/resp.c` has their commands. The data of each load is bounded by its number of keys.
"""

import hashlib
import json

import redis
from benchmarks.harness.systems.load import Load, LoadError, run_load
from benchmarks.harness.systems.system import System

CONNECTIONS = 50
TOKEN_BUCKET = """
local now = redis.call('TIME')
now = now[1] * 1000 + math.floor(now[2] / 1000)
local capacity, per_ms = tonumber(ARGV[1]), tonumber(ARGV[2])
local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'at')
local tokens = math.min(capacity, (bucket[1] or capacity) + (now - (bucket[2] or now)) * per_ms)
local taken = tokens >= 1 and 1 or 0
redis.call('HSET', KEYS[1], 'tokens', tokens - taken, 'at', now)
redis.call('PEXPIRE', KEYS[1], 60000)
return taken
"""
JOB_SCRIPT = """
local job = cjson.decode(ARGV[1])
job.attempts = redis.call('HINCRBY', KEYS[1], 'attempts', 1)
job.previous = redis.call('HGET', KEYS[1], 'state') or 'none'
redis.call('HSET', KEYS[1], 'state', 'waiting', 'data', cjson.encode(job))
redis.call('PEXPIRE', KEYS[1], 600000)
redis.call('ZADD', KEYS[2] .. ':due', job.attempts, KEYS[1])
redis.call('LPUSH', KEYS[2], KEYS[1])
redis.call('LTRIM', KEYS[2], 0, 999)
return job.attempts
"""
JOB = {
    "id": "7f3c9a2e-5b1d-4c8f-9e60-2a4b6d8f0c13",
    "name": "send-invoice",
    "created": 1767225600123,
    "options": {
        "priority": 5,
        "delay": 0,
        "retries": 3,
        "backoff": {"type": "exponential", "seconds": 2.5},
        "removeOnComplete": True,
        "lifo": False,
    },
    "arguments": [48213, "customer@example.org", "INV-2026-004821", 129.95, "EUR", True, "en-GB"],
    "origin": "billing-api-7d9f",
    "trace": "4bf92f3577b34da6a3ce929d0e0e4736",
}


def _script_load(operation: str, script: str, *arguments: str) -> Load:
    sha = hashlib.sha1(script.encode()).hexdigest()
    setup = (("SCRIPT", "LOAD", script),)
    return Load(operation, CONNECTIONS, arguments=(sha, *arguments), setup=setup)


PROGRAM_LOADS = {
    "set": Load("SET", CONNECTIONS),
    "set-1k": Load("SET EX", CONNECTIONS, value_bytes=1024),
    "set-16k": Load("SET EX", CONNECTIONS, value_bytes=16 * 1024),
    "get": Load("GET", CONNECTIONS),
    "transaction": Load("update user", CONNECTIONS),
    "bucket": _script_load("token bucket", TOKEN_BUCKET),
    "job": _script_load("job script", JOB_SCRIPT, json.dumps(JOB, separators=(",", ":"))),
    "list": Load("list queue", CONNECTIONS),
    "stream": Load(
        "stream queue",
        CONNECTIONS,
        setup=(("XGROUP", "CREATE", "stream", "workers", "$", "MKSTREAM"),),
    ),
}
TITLES = {
    "set": "`SET` of 64 bytes",
    "set-1k": "`SET` of 1 KiB with `EX`",
    "set-16k": "`SET` of 16 KiB with `EX`",
    "get": "`GET` of 64 bytes",
    "transaction": "`MULTI`, `HSET`, `INCR`, `ZADD`, `EXPIRE`, `EXEC`",
    "bucket": "a token bucket: a script with four calls",
    "job": "a job's script: 400 bytes of JSON, seven calls",
    "list": "a job through `LPUSH` and `BRPOP`",
    "stream": "a job through `XADD`, `XREADGROUP` and `XACK`",
}


def filling(load: Load) -> Load:
    """Returns the load that creates all data of this one, in as many operations as it has keys."""
    operation = "FILL" if load.operation == "GET" else load.operation
    return load._replace(operation=operation, is_in_order=True, writers=0)


def prepare(system: System, load: Load) -> None:
    """Gives a running system the data that it has after a long time under this load.

    Raises:
        LoadError: the system cannot run the load.
    """
    with redis.from_url(f"redis://{system.servers[0]}") as client:
        for command in load.setup:
            try:
                client.execute_command(*command)
            except redis.ResponseError as error:
                raise LoadError(f"{system.name}, {command[0]}: {error}") from error
    run_load(system, filling(load), operations=load.keys)
