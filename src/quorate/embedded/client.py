"""Blocking and asyncio clients that call a replicated class from a process without a node.

A `ClassHost` encodes calls and decodes replies, as it does on a node. A `ClerkCore` sends the calls
to `embedded.call_commands`. It finds the leader and ensures that each command is executed once.

Before its first call, a client fetches the declaration (schema) of the class version in force, and
checks its own class against it by the same rules as a node. The client fetches the declaration
again when a call needs a later version, and after a rejection, which a version upgrade may have
caused.
"""

import asyncio
import copy
import random
import ssl
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Concatenate, Final, Self

from quorate.classes.errors import VersionNotInForceError
from quorate.classes.host import ClassHost, CommandCall, QueryCall
from quorate.classes.replicated import Replicated
from quorate.classes.versions import check_client
from quorate.client.clerk.base import route_to
from quorate.client.connection.access import FilePath, access_to
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation, Plan
from quorate.client.core.clerk.replies import string
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.errors import ClerkError, CommandError, UnavailableError
from quorate.client.core.settings import ClerkSettings
from quorate.client.core.urls import parse_urls
from quorate.client.drivers.asynchronous import AsyncDriver, await_plan
from quorate.client.drivers.blocking import BlockingDriver, run_plan
from quorate.client.drivers.dialer import Dialer
from quorate.embedded.caller import check_timeout
from quorate.runtime.clock import monotonic_us

FIRST_PAUSE_S: Final = 0.005
MAX_PAUSE_S: Final = 0.1
"""The pause between two queries of `wait_until` doubles up to this."""

type _Outcome = Callable[[], Any]
"""Returns a method's result or raises its exception.

This is a callable because the exception may be `StopIteration`, which a generator cannot raise.
"""


class _RemoteCalls:
    """Generates the requests that make up a call. It does no I/O and is thread-safe."""

    def __init__(self, host: ClassHost) -> None:
        self.host = host
        self._version = 0  # the last version seen in force

    def name_of(self, call: CommandCall | QueryCall) -> str:
        return f"{self.host.definition.name}.{call.name}"

    def plan(self, call: CommandCall | QueryCall) -> Plan[_Outcome]:
        if call.since > self._version and call.since > (version := (yield from self._compare())):
            raise VersionNotInForceError(
                f"{self.name_of(call)} was not executed: it needs version {call.since} of the "
                f"class, and version {version} is in force until every member runs a later one"
            )
        words = (b"%d" % self.host.definition.version, call.data)
        try:
            if isinstance(call, CommandCall):
                reply = yield Operation(words, is_write=True, result_of=string)
            else:
                reply = yield _read(b"QUORATE.QUERY", *words)
        except CommandError:
            yield from self._compare()
            raise
        origin = b""
        if self.host.replies.lacks_origin(reply):
            with suppress(ClerkError):  # the origin only adds detail to a known outcome
                origin = yield _read(b"QUORATE.ORIGIN", reply)
        return partial(self.host.replies.result_of, reply, origin)

    def _compare(self) -> Plan[int]:
        """Returns the version in force, or raises `IncompatibleClassError`."""
        try:
            declaration = yield _read(b"QUORATE.CLASS")
        except CommandError as error:
            raise CommandError(
                f"no reachable node serves calls of {self.host.definition.name}: this requires an "
                f"embedded node with serves_calls=True ({error})"
            ) from None
        self._version = version = check_client(self.host.definition, declaration)
        return version


def _read(*words: bytes) -> Operation[bytes]:
    return Operation(words, is_write=False, result_of=string)


def _left_s(deadline: int | None) -> float | None:
    return seconds_until(deadline, monotonic_us())


class BaseClassClient[ClassT: Replicated]:
    """The non-blocking code shared by `ClassClient` and `AsyncClassClient`."""

    def __init__(
        self,
        cls: type[ClassT],
        servers: str | Iterable[str],
        *,
        password: str | bytes | None = None,
        tls: ssl.SSLContext | bool | None = None,
        ca: FilePath | None = None,
        cert: FilePath | None = None,
        key: FilePath | None = None,
        settings: ClerkSettings | None = None,
    ) -> None:
        self._calls = _RemoteCalls(ClassHost(cls, report=lambda _: None))  # it runs no method
        self._timeout_s: float | None = None
        urls = parse_urls(servers)
        access = access_to(urls, None, password, tls, (ca, cert, key))
        route, dialer = route_to(urls.servers, access, settings or ClerkSettings())
        route = route._replace(required=b"QUORATE.CALLS")  # other nodes would reject a fence
        self._make_driver(partial(ClerkCore, route, random.SystemRandom()), dialer, route.cluster)

    def _make_driver(
        self, new_core: Callable[[], ClerkCore], dialer: Dialer, cluster: KnownCluster
    ) -> None:
        raise NotImplementedError

    def with_timeout(self, seconds: float | None) -> Self:
        """Returns a client on the same connection, with this timeout for each call and wait."""
        client = copy.copy(self)
        client._timeout_s = check_timeout(seconds)  # noqa: SLF001 - of this class
        return client

    def _deadline(self) -> int | None:
        return deadline_after(self._timeout_s, monotonic_us())

    def _pauses(self, query: CommandCall | QueryCall, deadline: int | None) -> Iterator[float]:
        """Yields the seconds to pause before each query of a wait, until the deadline."""
        if isinstance(query, CommandCall):
            name = self._calls.name_of(query)
            raise TypeError(f"wait_until needs a query, and {name} is a command")
        pause_s = 0.0
        while (left_s := _left_s(deadline)) != 0:
            yield pause_s if left_s is None else min(pause_s, left_s)
            pause_s = min(2 * pause_s or FIRST_PAUSE_S, MAX_PAUSE_S)

    def _timed_out(self, query: CommandCall | QueryCall) -> UnavailableError:
        return UnavailableError(f"{self._calls.name_of(query)} did not become true in time")


class ClassClient[ClassT: Replicated](BaseClassClient[ClassT]):
    """Calls a replicated class through its nodes, which need `serves_calls=True`.

        with ClassClient(Bank, "bank1:7620,bank2:7620,bank3:7620") as bank:
            bank.call(Bank.transfer, "alice", "bob", 5)

    It connects at the first call. Threads and greenlets may call it concurrently, and a forked
    process gets its own connection.

    Args:
        cls: the class of the nodes, at the version in force or a later one.
        servers: the `admin` addresses of some nodes, in the forms that a `Clerk` takes.
        password: the nodes' `call_password`. Their `admin_password` also works, but gives this
            process an operator's rights.
        tls: True for TLS, or a context of your own. `ca` and `cert` imply it.
        ca: a file with the certificate authorities to trust; by default the system's.
        cert: a file with the client's own certificate, for nodes that ask for one.
        key: a file with its private key.
        settings: limits and timeouts.

    Raises:
        TypeError: the class cannot be replicated.
        ValueError: an address is not of the form `HOST:PORT`, or a file cannot be used.
    """

    def _make_driver(
        self, new_core: Callable[[], ClerkCore], dialer: Dialer, cluster: KnownCluster
    ) -> None:
        self._driver = BlockingDriver(new_core, dialer, cluster)

    def call[**Parameters, ResultT](
        self,
        method: Callable[Concatenate[ClassT, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class, and returns its result or raises its exception.

        The call waits for a leader and is retried, on other nodes if necessary, until its outcome
        is known. A command takes effect once.

        Raises:
            TypeError: the arguments do not match the method's annotations.
            IncompatibleClassError: the nodes run a different class, or a later version is in force.
            NotExecutedError: the call had no effect and never will. It timed out, or the nodes
                rejected it (`CommandError`, `AccessError`).
            OutcomeUnknownError: the command was sent, and then timed out. It takes effect at most
                once, and not after this client's next query.
        """
        call = self._calls.host.prepare(method, args, kwargs)
        result: ResultT = self._run(call, self._deadline())()
        return result

    def wait_until[**Parameters, ResultT](
        self,
        query: Callable[Concatenate[ClassT, Parameters], ResultT | None],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Polls a query at intervals of up to 0.1 s, and returns its first truthy result.

        Raises:
            UnavailableError: the wait timed out.
        """
        call, deadline = self._calls.host.prepare(query, args, kwargs), self._deadline()
        result: ResultT
        for pause_s in self._pauses(call, deadline):
            time.sleep(pause_s)
            if _left_s(deadline) != 0 and (result := self._run(call, deadline)()):
                return result
        raise self._timed_out(call)

    def _run(self, call: CommandCall | QueryCall, deadline: int | None) -> _Outcome:
        plan = self._calls.plan(call)
        return run_plan(plan, lambda each: self._driver.execute(each, _left_s(deadline)))

    def close(self) -> None:
        """Waits for the calls of other threads, and disconnects."""
        self._driver.close()

    def __enter__(self) -> Self:
        """Returns the client."""
        return self

    def __exit__(self, *_: object) -> None:
        """Closes the client."""
        self.close()


class AsyncClassClient[ClassT: Replicated](BaseClassClient[ClassT]):
    """A `ClassClient` for asyncio, with the same arguments and errors. It is an `AsyncCaller`.

        async with AsyncClassClient(Bank, "bank1:7620,bank2:7620,bank3:7620") as bank:
            await bank.call(Bank.transfer, "alice", "bob", 5)

    It serves one event loop at a time. Cancelling a call ends it like a timeout.
    """

    def _make_driver(
        self, new_core: Callable[[], ClerkCore], dialer: Dialer, cluster: KnownCluster
    ) -> None:
        self._driver = AsyncDriver(new_core, dialer, cluster)

    async def call[**Parameters, ResultT](
        self,
        method: Callable[Concatenate[ClassT, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class; see `ClassClient.call`."""
        call = self._calls.host.prepare(method, args, kwargs)
        result: ResultT = (await self._run(call, self._deadline()))()
        return result

    async def wait_until[**Parameters, ResultT](
        self,
        query: Callable[Concatenate[ClassT, Parameters], ResultT | None],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Returns the first true result of a query; see `ClassClient.wait_until`."""
        call, deadline = self._calls.host.prepare(query, args, kwargs), self._deadline()
        result: ResultT
        for pause_s in self._pauses(call, deadline):
            await asyncio.sleep(pause_s)
            if _left_s(deadline) != 0 and (result := (await self._run(call, deadline))()):
                return result
        raise self._timed_out(call)

    async def _run(self, call: CommandCall | QueryCall, deadline: int | None) -> _Outcome:
        plan = self._calls.plan(call)
        return await await_plan(plan, lambda each: self._driver.execute(each, _left_s(deadline)))

    async def close(self) -> None:
        """Disconnects. Calls in progress end as if they had timed out."""
        await self._driver.close()

    async def __aenter__(self) -> Self:
        """Returns the client."""
        return self

    async def __aexit__(self, *_: object) -> None:
        """Closes the client."""
        await self.close()
