"""Adds locks, elections and change feeds to `quorate.Redis`, by delegating to a Clerk.

Each connection pool owns one Clerk, which is created on first use. The Clerk shares the pool's
login, TLS settings and knowledge of the cluster. It always uses database 0, so a lock excludes
other clients regardless of their database.
"""

import functools
import inspect
from collections.abc import Callable
from typing import Any, Concatenate, ParamSpec, TypeVar

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.base import clerk_on
from quorate.client.clerk.blocking import Clerk
from quorate.client.redis_py.pools import CLERK_ATTRIBUTE
from quorate.wire.resp_client import ReplyParser

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


def _clerk_of(client: Any, *, uses_keys: bool) -> Any:
    pool = client.connection_pool
    if uses_keys and (database := int(pool.connection_kwargs.get("db") or 0)):
        raise ValueError(f"feeds and fenced transactions need database 0, not {database}")
    if (clerk := vars(pool).get(CLERK_ATTRIBUTE)) is not None:
        return clerk
    connection = pool.connection_class(**pool.connection_kwargs)
    profile = connection.route.profile._replace(database=0, protocol=2)
    route = connection.route._replace(profile=profile)
    kind = AsyncClerk if isinstance(client, AsyncCoordination) else Clerk
    clerk = clerk_on(kind, route, connection.dialer.with_parser(ReplyParser))
    return vars(pool).setdefault(CLERK_ATTRIBUTE, clerk)


def _offer(
    method: Callable[Concatenate[Any, Arguments], Result], *, uses_keys: bool = True
) -> Callable[Concatenate[Any, Arguments], Result]:
    """Wraps a Clerk method as a Redis client method, keeping its signature and docstring."""

    def call(client: Any, /, *arguments: Any, **options: Any) -> Any:
        return method(_clerk_of(client, uses_keys=uses_keys), *arguments, **options)

    async def await_call(client: Any, /, *arguments: Any, **options: Any) -> Any:
        return await call(client, *arguments, **options)

    offered: Callable[..., Any] = await_call if inspect.iscoroutinefunction(method) else call
    return functools.update_wrapper(offered, method)


class Coordination:
    """The Clerk methods that `quorate.Redis` offers.

    `lock` and `transaction` get the prefix `fenced_`, because redis-py already uses those names.
    """

    fenced_lock = _offer(Clerk.lock, uses_keys=False)
    semaphore = _offer(Clerk.semaphore, uses_keys=False)
    election = _offer(Clerk.election, uses_keys=False)
    fenced_transaction = _offer(Clerk.transaction)
    create_feed = _offer(Clerk.create_feed)
    delete_feed = _offer(Clerk.delete_feed)
    feeds = _offer(Clerk.feeds)
    changes = _offer(Clerk.changes)
    listing = _offer(Clerk.listing)
    mirror = _offer(Clerk.mirror)
    consume = _offer(Clerk.consume)


class AsyncCoordination:
    """The `AsyncClerk` methods that `quorate.asyncio.Redis` offers."""

    fenced_lock = _offer(AsyncClerk.lock, uses_keys=False)
    semaphore = _offer(AsyncClerk.semaphore, uses_keys=False)
    election = _offer(AsyncClerk.election, uses_keys=False)
    fenced_transaction = _offer(AsyncClerk.transaction)
    create_feed = _offer(AsyncClerk.create_feed)
    delete_feed = _offer(AsyncClerk.delete_feed)
    feeds = _offer(AsyncClerk.feeds)
    changes = _offer(AsyncClerk.changes)
    listing = _offer(AsyncClerk.listing)
    mirror = _offer(AsyncClerk.mirror)
    consume = _offer(AsyncClerk.consume)
