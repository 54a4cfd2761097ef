"""The base class of `Clerk` and `AsyncClerk`: their constructor and their methods on keys.

Each method is defined only once, and merely builds an `Operation`. `__init_subclass__` wraps it in
a function that executes the operation: a plain function for `Clerk`, and a coroutine function for
`AsyncClerk`.
"""

import functools
import inspect
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    get_args,
    overload,
)

from quorate.client.clerk.handles.modes import Async, Blocking, Mode
from quorate.client.clerk.handles.source import HandleSource
from quorate.client.connection.access import Access, FilePath, access_to
from quorate.client.connection.environment import default_access, default_urls
from quorate.client.core.clerk import operations
from quorate.client.core.clerk.operations import Operation, ScriptResult, run_script
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.core.feeds import commands as feed_commands
from quorate.client.core.feeds.changes import FeedInfo
from quorate.client.core.settings import ClerkSettings
from quorate.client.core.urls import parse_urls
from quorate.client.drivers.dialer import Dialer
from quorate.client.drivers.notices import nearest_at, outages_at

type Timed[Result] = tuple[Operation[Result], float | None]
"""An operation and its timeout in seconds."""
type Builder = Callable[..., Timed[Any]]


class ClerkMethod[**Arguments, Result]:
    """Marks a method that builds an operation, and gives type checkers its type in each Clerk."""

    def __init__(self, build: Callable[Concatenate[Any, Arguments], Timed[Result]]) -> None:
        self.build = build

    if TYPE_CHECKING:

        @overload
        def __get__(
            self, clerk: BaseClerk[Blocking], owner: type
        ) -> Callable[Arguments, Result]: ...
        @overload
        def __get__(
            self, clerk: BaseClerk[Async], owner: type
        ) -> Callable[Arguments, Coroutine[Any, Any, Result]]: ...
        @overload
        def __get__(self, clerk: None, owner: type) -> Callable[..., Any]: ...
        def __get__(self, clerk: object, owner: type) -> object: ...


def _describe(function: Callable[..., Any], build: Builder) -> None:
    """Gives a function the docstring and parameters of `build`, and its operation's result type."""
    functools.update_wrapper(function, build)
    signature = inspect.signature(build)
    (result,) = get_args(signature.return_annotation)
    function.__annotations__ = build.__annotations__ | {"return": result}
    vars(function)["__signature__"] = signature.replace(return_annotation=result)


def route_to(
    servers: tuple[str, ...], access: Access, settings: ClerkSettings
) -> tuple[Route, Dialer]:
    """Returns the route and the dialer that all parts of a new Clerk share."""
    route = Route(
        KnownCluster(servers, outages=outages_at(servers), nearest=nearest_at(servers)),
        ClusterPin(),
        settings,
        Profile(access.login),
        follows_leader=True,
        hedges=settings.hedges,
    )
    return route, Dialer(access.tls, settings.connect_timeout_us)


class BaseClerk[ModeT: Mode](HandleSource[ModeT]):
    """The base of both Clerks; `Clerk` describes the arguments."""

    def __init_subclass__(cls) -> None:
        """Turns each `ClerkMethod` into a real function that executes the operation.

        `help`, `inspect` and `unittest.mock` would not understand a descriptor.
        """
        super().__init_subclass__()
        for name in vars(BaseClerk):
            if isinstance(method := getattr(cls, name, None), ClerkMethod):
                function = cls._executing(method.build)
                _describe(function, method.build)
                function.__qualname__ = f"{cls.__qualname__}.{name}"
                setattr(cls, name, function)

    @staticmethod
    def _executing(build: Builder) -> Callable[..., Any]:
        """Returns a method that executes what `build` returns."""
        raise NotImplementedError

    def __init__(
        self,
        servers: str | Iterable[str] | None = None,
        *,
        username: str | bytes | None = None,
        password: str | bytes | None = None,
        tls: ssl.SSLContext | bool | None = None,
        ca: FilePath | None = None,
        cert: FilePath | None = None,
        key: FilePath | None = None,
        settings: ClerkSettings | None = None,
    ) -> None:
        if servers is None:
            urls = default_urls()
            access = default_access(urls, username, password, tls, (ca, cert, key))
        else:
            urls = parse_urls(servers)
            access = access_to(urls, username, password, tls, (ca, cert, key))
        self._make_drivers(*route_to(urls.servers, access, settings or ClerkSettings()))

    def _make_drivers(self, route: Route, dialer: Dialer) -> None:
        """Creates the Clerk's drivers, without connecting yet."""
        raise NotImplementedError

    @ClerkMethod
    def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> Timed[None]:
        """Sets `key` to `value`; with `ttl`, the key expires after that many seconds."""
        return operations.put(key, value, ttl), timeout

    @ClerkMethod
    def compare_and_set(
        self,
        key: bytes | str,
        expected: bytes | str | None,
        value: bytes | str,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> Timed[bool]:
        """Like `put`, but only if `key` has the value `expected`; returns whether it wrote.

        If `expected` is None, the key must not exist.
        """
        return operations.compare_and_set(key, expected, value, ttl), timeout

    @ClerkMethod
    def append(
        self, key: bytes | str, arg: bytes | str, *, timeout: float | None = None
    ) -> Timed[int]:
        """Appends `arg` to the value of `key`, or creates the key; returns the new length."""
        return operations.append(key, arg), timeout

    @ClerkMethod
    def increment(
        self, key: bytes | str, by: int = 1, *, timeout: float | None = None
    ) -> Timed[int]:
        """Adds `by` to the integer in `key`, or to 0 if there is no such key; returns the sum."""
        return operations.increment(key, by), timeout

    @ClerkMethod
    def delete(self, key: bytes | str, *, timeout: float | None = None) -> Timed[bool]:
        """Deletes `key`; returns whether it existed."""
        return operations.delete(key), timeout

    @ClerkMethod
    def expire(
        self, key: bytes | str, ttl: float | None, *, timeout: float | None = None
    ) -> Timed[bool]:
        """Makes `key` expire after `ttl` seconds; returns whether the key exists.

        If `ttl` is None, removes the expiry instead, and returns whether the key exists and had an
        expiry.
        """
        return operations.expire(key, ttl), timeout

    @ClerkMethod
    def get(self, key: bytes | str, *, timeout: float | None = None) -> Timed[bytes]:
        """Returns the value of `key`, or `b""` if there is no such key."""
        return operations.get(key), timeout

    @ClerkMethod
    def get_or_none(self, key: bytes | str, *, timeout: float | None = None) -> Timed[bytes | None]:
        """Returns the value of `key`, or None if there is no such key."""
        return operations.get_or_none(key), timeout

    @ClerkMethod
    def exists(self, key: bytes | str, *, timeout: float | None = None) -> Timed[bool]:
        """Returns whether `key` exists."""
        return operations.exists(key), timeout

    @ClerkMethod
    def time_to_live(
        self, key: bytes | str, *, timeout: float | None = None
    ) -> Timed[float | None]:
        """Returns the number of seconds until `key` expires.

        Returns None if the key has no expiry, and 0.0 if there is no such key.
        """
        return operations.time_to_live(key), timeout

    @ClerkMethod
    def run_script(
        self,
        source: bytes | str,
        keys: Iterable[bytes | str] = (),
        arguments: Iterable[bytes | str | float] = (),
        *,
        timeout: float | None = None,
    ) -> Timed[ScriptResult]:
        """Runs a Lua script once and atomically, with the given `KEYS` and `ARGV`.

        Returns the script's result as bytes, an int, None, or a list of these.

        Raises:
            ScriptError: the script does not compile, failed, or returned an error.
        """
        return run_script(source, keys, arguments), timeout

    @ClerkMethod
    def publish(
        self, channel: bytes | str, data: bytes | str, *, timeout: float | None = None
    ) -> Timed[int]:
        """Publishes a message to `channel` on all nodes; returns the number of subscribers."""
        return operations.publish(channel, data), timeout

    @ClerkMethod
    def create_feed(
        self,
        prefix: bytes | str,
        *,
        max_length: int = feed_commands.DEFAULT_MAX_LENGTH,
        timeout: float | None = None,
    ) -> Timed[bool]:
        """Creates a feed of the last `max_length` changes to keys that start with `prefix`.

        Returns whether the feed is new. An existing feed keeps its positions and gets the new
        length.
        """
        return feed_commands.create_feed(prefix, max_length), timeout

    @ClerkMethod
    def delete_feed(self, prefix: bytes | str, *, timeout: float | None = None) -> Timed[bool]:
        """Deletes the feed that `create_feed` created for `prefix`; returns whether it existed."""
        return feed_commands.delete_feed(prefix), timeout

    @ClerkMethod
    def feeds(self, *, timeout: float | None = None) -> Timed[list[FeedInfo]]:
        """Returns a `FeedInfo` for each feed."""
        return feed_commands.list_feeds(), timeout

    @overload
    def scan(
        self: BaseClerk[Blocking], prefix: bytes | str = b"", *, timeout: float | None = None
    ) -> Iterator[bytes]: ...
    @overload
    def scan(
        self: BaseClerk[Async], prefix: bytes | str = b"", *, timeout: float | None = None
    ) -> AsyncIterator[bytes]: ...
    def scan(
        self, prefix: bytes | str = b"", *, timeout: float | None = None
    ) -> Iterator[bytes] | AsyncIterator[bytes]:
        """Yields all keys that start with `prefix`, in no particular order.

        The Clerk fetches up to 1,000 keys at a time, and `timeout` applies to each fetch. A key
        that exists throughout the scan is yielded exactly once. A key that is created or deleted
        during the scan is yielded at most once.
        """
        return self._mode(timeout).scan(operations.scan(prefix))


def clerk_on(kind: type[BaseClerk[Any]], route: Route, dialer: Dialer) -> BaseClerk[Any]:
    """Returns a Clerk that shares the route of another client."""
    clerk = object.__new__(kind)
    clerk._make_drivers(route, dialer)
    return clerk
