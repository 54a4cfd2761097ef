"""`Clerk`, the blocking client. The methods it shares with `AsyncClerk` are in `base`."""

import random
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Self

from quorate.client.clerk.base import BaseClerk, Builder
from quorate.client.clerk.feeds.methods import FeedMethods
from quorate.client.clerk.handles.modes import Blocking
from quorate.client.clerk.locks.acquiring import Lock
from quorate.client.clerk.locks.elections import Election
from quorate.client.clerk.locks.keepers import KeeperThread
from quorate.client.clerk.subscriptions import Subscription
from quorate.client.clerk.transactions import Transaction, run_transaction
from quorate.client.clerk.waiting import BlockingWaits
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.waiting import subscribe_commands
from quorate.client.core.coordination.contender import lock_terms
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.core.engine.route import Route
from quorate.client.drivers.blocking import BlockingDriver
from quorate.client.drivers.dialer import Dialer
from quorate.runtime.clock import monotonic_us


class Clerk(BaseClerk[Blocking], FeedMethods):
    """A blocking client of a cluster. Reads are linearizable; writes are executed at most once.

        with Clerk("db1:7001,db2:7001,db3:7001") as clerk:
            clerk.put("greeting", "hello", timeout=5)
            clerk.get("greeting")  # b"hello"

    Keys and values are bytes; a str is sent as UTF-8. Every method takes a `timeout` in seconds.
    Without a timeout, a call retries until it succeeds or is rejected.

    Every method can raise:

        NotExecutedError: the operation was not executed and never will be. The subclass
            `CommandError` means that the nodes reject the command, for example because its value is
            too large. `AccessError` means that TLS, the login or a permission check failed.
        OutcomeUnknownError: the write was executed once or not at all. Reads never raise this.
        TypeError: a key or value is neither bytes nor str.
        ValueError: the timeout is negative or not a number, or a `ttl` is not positive.

    The Clerk connects on the first call. It is thread-safe, and all threads share one connection
    and one session. Each subscription and each call with `wait` uses a separate connection. A
    forked process gets its own connections and sessions. Interrupting a call with Ctrl-C has the
    same effect as a timeout.

    Args:
        servers: the node addresses, as `"HOST:PORT,HOST:PORT,..."` or as several `"HOST:PORT"`
            strings. You need not list every node, because the Clerk discovers the others.
            `rediss://USER:PASSWORD@HOST:PORT` enables TLS and a login. The default is
            `QUORATE_SERVERS`, or else the nodes of `quorate up`. With the default, missing login
            and TLS arguments are read from the environment variables of the `quorate` command.
        username: the user to log in as; `default` if only a password is given.
        password: that user's password.
        tls: True to enable TLS, or your own `ssl.SSLContext`. `ca` and `cert` imply TLS.
        ca: a file with the certificate authorities to trust; by default the system's.
        cert: a file with the client certificate, for nodes that ask for one.
        key: a file with the private key for `cert`.
        settings: limits and timeouts.

    Raises:
        ValueError: an address is not of the form `HOST:PORT`, or a file cannot be used.
    """

    def _make_drivers(self, route: Route, dialer: Dialer) -> None:
        new_core = partial(ClerkCore, route, random.SystemRandom())
        self._driver = BlockingDriver(new_core, dialer, route.cluster)
        self._waiting = BlockingWaits(self._driver, route, dialer)
        self._keeper = KeeperThread(route, dialer)

    @staticmethod
    def _executing(build: Builder) -> Callable[..., Any]:
        def method(self: Clerk, *arguments: object, **options: object) -> object:
            return self._driver.execute(*build(self, *arguments, **options))

        return method

    def _mode(self, timeout: float | None) -> Blocking:
        def execute[OperationResult](operation: Operation[OperationResult]) -> OperationResult:
            return (self._waiting if operation.waits else self._driver).execute(operation, timeout)

        return Blocking(execute)

    def subscribe(
        self,
        *channels: bytes | str,
        patterns: Iterable[bytes | str] = (),
        timeout: float | None = None,
    ) -> Subscription:
        """Returns a subscription that yields every message published from now on, or a gap.

        Patterns are globs, such as `"news.*"`. `timeout` limits how long the cluster may be
        unavailable.
        """
        commands = subscribe_commands(channels, patterns)
        return self._waiting.subscribe(commands, timeout)

    def transaction[Result](
        self, change: Callable[[Transaction], Result], *, timeout: float | None = None
    ) -> Result:
        """Runs `change(t)` as an atomic transaction, and returns its result.

        `change` reads with `t.get` and `t.get_or_none`, and writes with `t.put` and `t.delete`.
        Nothing is written until `change` returns. All writes then take effect at one instant,
        provided that no key it read has changed in the meantime. Otherwise `change` runs again from
        the start, until the timeout. Avoid side effects that must not happen twice.

        `t` also provides `list`, `hash` and the other collections. If a write fails because of a
        collection's contents, the other writes stay in effect, and `PartlyExecutedError` is raised.

        If `change` raises an exception, nothing is written.
        """
        deadline = deadline_after(timeout, monotonic_us())

        def execute[OperationResult](operation: Operation[OperationResult]) -> OperationResult:
            return self._driver.execute(operation, seconds_until(deadline, monotonic_us()))

        return run_transaction(change, execute)

    def lock(self, name: bytes | str, *, ttl: float = 10, timeout: float | None = None) -> Lock:
        """Returns the named lock, for use in `with`. Waiters acquire it in order of arrival.

        The lease lasts `ttl` seconds and is renewed in the background. `timeout` limits the wait; 0
        tries once.
        """
        return Lock(lock_terms(name, 1, ttl), timeout, self._keeper)

    def semaphore(
        self, name: bytes | str, limit: int, *, ttl: float = 10, timeout: float | None = None
    ) -> Lock:
        """Like `lock`, but allows up to `limit` holders at a time."""
        return Lock(lock_terms(name, limit, ttl), timeout, self._keeper)

    def election(self, name: bytes | str, *, ttl: float = 10) -> Election:
        """Returns the named election. A leader that dies is replaced after `ttl` seconds."""
        return Election(lock_terms(name, 1, ttl), self._keeper, self._driver, self._waiting)

    def close(self) -> None:
        """Releases all locks and sessions, and disconnects.

        Waits for other threads' calls to finish, except for calls with `wait`, which are cancelled.
        """
        self._keeper.close()
        self._waiting.close()
        self._driver.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
