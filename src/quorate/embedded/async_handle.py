"""The calls and events of a node, for asyncio. Real and simulated nodes share this code."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Concatenate, Protocol

from quorate.client.core.errors import ClerkError, UnavailableError
from quorate.embedded.base_handle import (
    BaseNodeHandle,
    ClassT_co,
    Parameters,
    ResultT,
    check_timeout,
)
from quorate.embedded.events import EventListener
from quorate.embedded.services import EmptyQuery
from quorate.node.local.call import LocalCall


class AsyncCaller(Protocol[ClassT_co]):
    """What client code needs of a node. Such code runs on real nodes and in the simulator.

    `AsyncEmbeddedNode` has the documentation of the methods.
    """

    async def call(
        self,
        method: Callable[Concatenate[ClassT_co, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class, and returns its result."""
        ...

    async def wait_until(
        self,
        query: Callable[Concatenate[ClassT_co, Parameters], ResultT | None],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Repeats a query after each change of the state, and returns its first true result."""
        ...

    def with_timeout(self, seconds: float | None) -> "AsyncCaller[ClassT_co]":
        """Returns a caller on the same node, with this timeout for each call."""
        ...


class AsyncNodeHandle(BaseNodeHandle[ClassT_co]):
    """The calls and events of an `AsyncEmbeddedNode`, with one timeout; only for its loop."""

    def with_timeout(self, seconds: float | None) -> "AsyncNodeHandle[ClassT_co]":
        """Returns a handle on the same node, with this timeout for each call and wait."""
        return AsyncNodeHandle(self._link, self._calls, check_timeout(seconds))

    # ------------------------------------------------------------------ calls

    async def call(
        self,
        method: Callable[Concatenate[ClassT_co, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class, and returns its result or raises its exception.

        The call waits for a leader, and is repeated until its outcome is known. A command takes
        effect once. Calls on one node take effect in the order in which they began.

        If the call is cancelled, a note on the `CancelledError` says what became of it.

        Raises:
            TypeError: the arguments do not fit the method's annotations.
            NotExecutedError: the call had no effect and never will. It has timed out or is too
                large, or the node does not run (`NodeStoppedError`).
            OutcomeUnknownError: the command was sent, and then timed out or its node stopped. It
                takes effect at most once.
        """
        call, name = self._calls.prepare(method, args, kwargs)
        deadline = self._deadline()
        await self._link.run(call, name, deadline=deadline)
        if self._calls.needs_own_run(call):
            with suppress(ClerkError):  # the outcome is known without it
                asked = LocalCall(query=EmptyQuery())
                await self._link.run(asked, f"the traceback of {name}", deadline=deadline)
        result: ResultT = self._calls.result_of(call)
        return result

    def _deadline(self) -> float | None:
        if self._timeout_s is None:
            return None
        return asyncio.get_running_loop().time() + self._timeout_s

    # ------------------------------------------------------------------ waiting

    async def wait_until(
        self,
        query: Callable[Concatenate[ClassT_co, Parameters], ResultT | None],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Repeats a query after each change of the state, and returns its first true result.

        It may miss a state that lasts only briefly. Time alone changes no state; a timer does.

        Raises:
            UnavailableError: the wait has timed out.
            NodeStoppedError: the node does not run.
        """
        link, deadline = self._link, self._deadline()
        first, name = self._calls.prepare(query, args, kwargs)
        if first.command is not None:
            raise TypeError(f"wait_until needs a query, and {name} is a command")
        link.watch_changes()
        while True:
            seen = link.changes, link.leader  # a node that was removed sees no more changes
            call = LocalCall(query=first.query)
            await link.run(call, name, deadline=deadline)
            result: ResultT = self._calls.result_of(call)
            if result:
                return result
            while (link.changes, link.leader) == seen:
                if not await self._next_event(deadline):
                    raise UnavailableError(f"{name} did not become true in time")

    async def wait_for_leader(self) -> int:
        """Waits until this node knows a leader, and returns its id.

        Raises:
            UnavailableError: the wait has timed out.
            NodeStoppedError: the node does not run.
        """
        link, deadline = self._link, self._deadline()
        while link.leader is None:
            if not await self._next_event(deadline):
                raise UnavailableError(f"the wait for a leader {link.describe_timeout()}")
        return link.leader

    async def _next_event(self, deadline: float | None) -> bool:
        """Waits for the node's next event; returns False at the deadline."""
        if not self._link.is_open:
            raise self._link.stopped_error()
        try:
            async with asyncio.timeout_at(deadline):
                await self._link.next_event()
        except TimeoutError:
            return False
        return True

    # ------------------------------------------------------------------ events

    def _listen(
        self, add: Callable[[EventListener], None], callback: Callable[..., object], *, backlog: int
    ) -> EventListener:
        listener = EventListener(callback, backlog=backlog)
        add(listener)
        return listener
