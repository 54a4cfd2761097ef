"""Adds locks, elections and change feeds to `quorate.Redis`, by delegating to a Clerk.

Each connection pool owns one Clerk, which is created on first use. The Clerk shares the pool's
login, TLS settings and knowledge of the cluster. It always uses database 0, so a lock excludes
other clients regardless of their database.

Most programs never call these methods, so a Clerk's modules are also imported on first use.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Any, Concatenate, cast

from quorate.client.redis_py.pools import CLERK_ATTRIBUTE
from quorate.wire.resp_client import ReplyParser

if TYPE_CHECKING:
    from quorate.client.clerk.asynchronous import AsyncClerk
    from quorate.client.clerk.blocking import Clerk
else:

    class _MethodNames:
        def __getattr__(self, name: str) -> str:
            return name

    Clerk = AsyncClerk = _MethodNames()


def _clerk_of(client: Any, kind: type[Any], *, uses_keys: bool) -> Any:
    pool = client.connection_pool
    if uses_keys and (database := int(pool.connection_kwargs.get("db") or 0)):
        raise ValueError(f"feeds and fenced transactions need database 0, not {database}")
    if (clerk := vars(pool).get(CLERK_ATTRIBUTE)) is not None:
        return clerk
    connection = pool.connection_class(**pool.connection_kwargs)
    profile = connection.route.profile._replace(database=0, protocol=2)
    route = connection.route._replace(profile=profile)
    clerk_on = import_module("quorate.client.clerk.base").clerk_on
    clerk = clerk_on(kind, route, connection.dialer.with_parser(ReplyParser))
    return vars(pool).setdefault(CLERK_ATTRIBUTE, clerk)


class _Offered:
    """Replaces itself with a wrapper that has the signature and docstring of a Clerk's method."""

    def __init__(self, method_name: str, *, uses_keys: bool) -> None:
        self._method_name, self._uses_keys = method_name, uses_keys

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner, self._name = owner, name

    def __get__(self, client: object, client_class: type | None = None) -> Any:
        if self._owner is AsyncCoordination:
            kind = import_module("quorate.client.clerk.asynchronous").AsyncClerk
        else:
            kind = import_module("quorate.client.clerk.blocking").Clerk
        method = getattr(kind, self._method_name)

        def call(client: Any, /, *arguments: Any, **options: Any) -> Any:
            return method(_clerk_of(client, kind, uses_keys=self._uses_keys), *arguments, **options)

        async def await_call(client: Any, /, *arguments: Any, **options: Any) -> Any:
            return await call(client, *arguments, **options)

        offered: Any = await_call if inspect.iscoroutinefunction(method) else call
        setattr(self._owner, self._name, functools.update_wrapper(offered, method))
        return offered.__get__(client, client_class)


def _offer[**Arguments, Result](
    method: Callable[Concatenate[Any, Arguments], Result], *, uses_keys: bool = True
) -> Callable[Concatenate[Any, Arguments], Result]:
    """Gives type checkers the method's signature. At run time, `method` is only its name."""
    offered = _Offered(cast("str", method), uses_keys=uses_keys)
    return cast("Callable[Concatenate[Any, Arguments], Result]", offered)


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
