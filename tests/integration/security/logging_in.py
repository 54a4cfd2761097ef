"""Logs in without TLS with each Python client, and prints each client's result as a JSON line."""

import asyncio
import json
import os
import sys

import celery
import redis

import quorate
import quorate.asyncio

server, proxy_port = sys.argv[1], int(sys.argv[2])
password = os.environ["QUORATE_PASSWORD"]
url = f"quorate+redis://:{password}@{server}"


async def async_clerk():
    async with quorate.AsyncClerk(server, password=password) as clerk:
        await clerk.get("k")


async def async_redis(**options):
    async with quorate.asyncio.Redis(host=server, password=password, **options) as client:
        await client.get("k")


def log_in(connection):
    return connection.on_connect()


async def async_log_in(connection):
    await connection.on_connect()


def hook_with_provider():
    """A `RESET` after the hook would send the write to database 0."""
    options = {"host": server, "db": 3, "credential_provider": provider}
    quorate.Redis(**options, redis_connect_func=log_in).set("hooked", "v")
    assert quorate.Redis(**options).get("hooked") == b"v"


def broker():
    with celery.Celery(broker=url).connection() as connection:
        connection.transport.create_channel(connection.transport).client.get("k")


def through_proxy(protocol):
    client = redis.Redis("127.0.0.1", proxy_port, password=password, protocol=protocol, retry=None)
    client.get("k")
    client.pubsub().subscribe("news")


provider = redis.UsernamePasswordCredentialProvider("default", password)
CLIENTS = {
    "Clerk": lambda: quorate.Clerk(server, password=password).get("k"),
    "AsyncClerk": lambda: asyncio.run(async_clerk()),
    "Redis": lambda: quorate.Redis(host=server, password=password).get("k"),
    "provider": lambda: quorate.Redis(host=server, credential_provider=provider).get("k"),
    "subscriber": lambda: quorate.Redis(host=server, password=password).pubsub().subscribe("news"),
    "hook": lambda: quorate.Redis(server, password=password, redis_connect_func=log_in).get("k"),
    "hook with provider": hook_with_provider,
    "asyncio": lambda: asyncio.run(async_redis()),
    "asyncio hook": lambda: asyncio.run(async_redis(redis_connect_func=async_log_in)),
    "Celery's broker": broker,
    "Celery's backend": lambda: celery.Celery(backend=url).backend.get("k"),
    "the proxy with AUTH": lambda: through_proxy(2),
    "the proxy with HELLO": lambda: through_proxy(3),
}
for name, use in CLIENTS.items():
    try:
        use()
        print(json.dumps([name, ""]))
    except (quorate.TlsError, redis.RedisError) as error:
        print(json.dumps([name, str(error)]))
