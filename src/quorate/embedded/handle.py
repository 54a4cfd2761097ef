"""The API for calling an embedded node and receiving its events, for asyncio and for threads.

A *handle* combines a node with a timeout. It encodes a call in the caller's thread, passes it to
the `NodeLink`, and converts the reply into a result. A call that times out or is interrupted is
withdrawn, so that the error can say whether the call was sent. Real and simulated nodes share
`AsyncNodeHandle`.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Concatenate, Final, Protocol

from quorate.classes.host import ClassHost, CommandCall
from quorate.classes.replicated import Replicated
from quorate.client.core.errors import ClerkError, CommandError, UnavailableError
from quorate.embedded.caller import check_timeout
from quorate.embedded.errors import describe_outcome, error_of
from quorate.embedded.link import MAX_LEADER_EVENTS, EventListener, NodeLink, logging_exceptions
from quorate.embedded.services import EmptyQuery
from quorate.node.features.local_calls import CallEnding, LocalCall
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us

if TYPE_CHECKING:  # a simulated node does not need the server code
    from quorate.embedded.node_thread import NodeThread

WITHDRAWAL_WAIT_S: Final = 0.2
"""How long a call that has timed out waits to hear whether it was sent. The node may be busy."""


class ClassCalls:
    """Prepares the calls of one class. Any thread may use it."""

    def __init__(self, host: ClassHost, *, max_command_bytes: int) -> None:
        self._host = host
        self._max_command_bytes = max_command_bytes

    def prepare(
        self, method: Callable[..., object], args: tuple[object, ...], kwargs: dict[str, object]
    ) -> tuple[LocalCall, str]:
        """Checks and encodes a call.

        Returns:
            The call, and its name in errors, such as `Bank.transfer`.

        Raises:
            TypeError: the method is not a command or query of the class, or the arguments do not
                match.
            CommandError: the arguments of a command are too large.
        """
        encoded = self._host.prepare(method, args, kwargs)
        name = f"{self._host.definition.name}.{encoded.name}"
        if not isinstance(encoded, CommandCall):
            return LocalCall(query=encoded), name
        if len(encoded.data) > self._max_command_bytes:
            raise CommandError(
                f"{name} was not executed: its arguments take {len(encoded.data):,} bytes, and the "
                f"limit is {self._max_command_bytes:,}. Pass the data in several calls, or raise "
                "`max_value_bytes` in the node's settings"
            )
        return LocalCall(command=encoded.data, since=encoded.since), name

    def needs_own_run(self, call: LocalCall) -> bool:
        """Whether the reply is an exception from a command that this node has not executed yet.

        The leader's reply lacks the traceback and any message written by Python itself. This node
        adds them from its own execution, which has happened once a later query is answered.
        """
        return self._host.replies.lacks_origin(call.result)

    def result_of(self, call: LocalCall) -> Any:  # noqa: ANN401 - typed by the handle
        """Returns the result of an answered call, or raises the exception of its method."""
        return self._host.result_of(call.result)


class BaseNodeHandle[ClassT: Replicated]:
    """The non-blocking code shared by `NodeHandle` and `AsyncNodeHandle`."""

    def __init__(self, link: NodeLink, calls: ClassCalls, timeout_s: float | None = None) -> None:
        self._link = link
        self._calls = calls
        self._timeout_s = timeout_s

    @property
    def leader(self) -> int | None:
        """The leader's id, as far as this node knows."""
        return self._link.leader

    @property
    def is_leader(self) -> bool:
        """Whether this node believes it is the leader. Two nodes may briefly both believe so."""
        return self._link.leader == self._link.node_id

    def on_leader(self, callback: Callable[[int | None], object]) -> Callable[[], None]:
        """Registers a callback that receives the leader's id, or None, when the leader changes.

        The callback is also called right away if there is a leader. It may call the node, and its
        exceptions are logged. An `EmbeddedNode` runs it in a separate thread, where it may block.
        On an event loop it may be a coroutine function.

        Returns:
            A function that removes the callback.
        """
        return self._listen(self._link.listen_to_leader, callback, backlog=MAX_LEADER_EVENTS).remove

    def on_change(self, callback: Callable[[], object]) -> Callable[[], None]:
        """Registers a callback that runs after the state changes.

        All changes made while the callback is running trigger a single further call. The callback
        may call the node, and its exceptions are logged. An `EmbeddedNode` runs it in a separate
        thread, where it may block. On an event loop it may be a coroutine function.

        Returns:
            A function that removes the callback.
        """
        return self._listen(self._link.listen_to_changes, callback, backlog=1).remove

    def _listen(
        self, add: Callable[[EventListener], None], callback: Callable[..., object], *, backlog: int
    ) -> EventListener:
        """Makes a listener for a callback, and passes it to `add` on the node's event loop."""
        raise NotImplementedError


# ---------------------------------------------------------------------- for asyncio


class AsyncCaller[ClassT: Replicated](Protocol):
    """The interface for calling a class, shared by nodes, clients and the simulator.

    See `AsyncEmbeddedNode` for the documentation of the methods.
    """

    async def call[**Parameters, ResultT](
        self,
        method: Callable[Concatenate[ClassT, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class, and returns its result."""
        ...

    async def wait_until[**Parameters, ResultT](
        self,
        query: Callable[Concatenate[ClassT, Parameters], ResultT | None],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Repeats a query after each change of the state, and returns its first true result."""
        ...

    def with_timeout(self, seconds: float | None) -> AsyncCaller[ClassT]:
        """Returns a caller on the same node, with this timeout for each call."""
        ...


class AsyncNodeHandle[ClassT: Replicated](BaseNodeHandle[ClassT]):
    """An `AsyncEmbeddedNode`'s calls and events, with a timeout. Use it only on the node's loop."""

    def with_timeout(self, seconds: float | None) -> AsyncNodeHandle[ClassT]:
        """Returns a handle on the same node, with this timeout for each call and wait."""
        return AsyncNodeHandle(self._link, self._calls, check_timeout(seconds))

    async def call[**Parameters, ResultT](
        self,
        method: Callable[Concatenate[ClassT, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class, and returns its result or raises its exception.

        The call waits for a leader and is retried until its outcome is known. A command takes
        effect once. Calls on one node take effect in the order in which they started.

        If the call is cancelled, a note on the `CancelledError` describes its outcome.

        Raises:
            TypeError: the arguments do not match the method's annotations.
            NotExecutedError: the call had no effect and never will. It timed out or is too large,
                or the node is not running (`NodeStoppedError`).
            OutcomeUnknownError: the command was sent, and then timed out or its node stopped. It
                takes effect at most once.
        """
        call, name = self._calls.prepare(method, args, kwargs)
        deadline = self._deadline()
        await self._link.run(call, name, deadline=deadline)
        if self._calls.needs_own_run(call):
            with suppress(ClerkError):  # the traceback only adds detail to a known outcome
                asked = LocalCall(query=EmptyQuery())
                await self._link.run(asked, f"the traceback of {name}", deadline=deadline)
        result: ResultT = self._calls.result_of(call)
        return result

    def _deadline(self) -> float | None:
        if self._timeout_s is None:
            return None
        return asyncio.get_running_loop().time() + self._timeout_s

    async def wait_until[**Parameters, ResultT](
        self,
        query: Callable[Concatenate[ClassT, Parameters], ResultT | None],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Reruns a query after each state change, and returns its first truthy result.

        It may miss a short-lived state. The passing of time is not a state change, so use a timer
        for conditions that depend on time.

        Raises:
            UnavailableError: the wait timed out.
            NodeStoppedError: the node is not running.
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
            while (link.changes, link.leader) == seen and not link.is_quarantined:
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

    def _listen(
        self, add: Callable[[EventListener], None], callback: Callable[..., object], *, backlog: int
    ) -> EventListener:
        listener = EventListener(callback, backlog=backlog)
        add(listener)
        return listener


# ---------------------------------------------------------------------- for threads


class NodeHandle[ClassT: Replicated](BaseNodeHandle[ClassT]):
    """An `EmbeddedNode`'s calls and events, with a timeout. It is thread-safe."""

    def __init__(
        self,
        link: NodeLink,
        calls: ClassCalls,
        thread: NodeThread,
        timeout_s: float | None = None,
    ) -> None:
        super().__init__(link, calls, timeout_s)
        self._thread = thread
        self._on_loop: AsyncNodeHandle[ClassT] = AsyncNodeHandle(link, calls, timeout_s)

    def with_timeout(self, seconds: float | None) -> NodeHandle[ClassT]:
        """Returns a handle on the same node, with this timeout for each call and wait."""
        return NodeHandle(self._link, self._calls, self._thread, check_timeout(seconds))

    def call[**Parameters, ResultT](
        self,
        method: Callable[Concatenate[ClassT, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class, and returns its result or raises its exception.

        The call waits for a leader and is retried until its outcome is known. A command takes
        effect once. Calls on one node take effect in the order in which they started.

        After Ctrl-C, a note on the `KeyboardInterrupt` describes the call's outcome.

        Raises:
            TypeError: the arguments do not match the method's annotations.
            NotExecutedError: the call had no effect and never will. It timed out or is too large,
                or the node is not running (`NodeStoppedError`).
            OutcomeUnknownError: the command was sent, and then timed out or its node stopped. It
                takes effect at most once.
        """
        call, name = self._calls.prepare(method, args, kwargs)
        deadline = None if self._timeout_s is None else monotonic_us() / 1e6 + self._timeout_s
        self._run(call, name, deadline)
        if self._calls.needs_own_run(call):
            with suppress(ClerkError):  # the traceback only adds detail to a known outcome
                self._run(LocalCall(query=EmptyQuery()), f"the traceback of {name}", deadline)
        result: ResultT = self._calls.result_of(call)
        return result

    def _run(self, call: LocalCall, name: str, deadline: float | None) -> None:
        """Makes a call, and returns when it is answered."""
        self._thread.check_caller()
        ended = threading.Lock()  # several times as quick as a future
        ended.acquire()
        call.waiter = partial(self._thread.release, ended)
        if deadline is not None:
            call.set_timeout(_left_s(deadline), monotonic_us())
        try:
            if not self._thread.post(partial(self._link.add, call)):
                call.ending = CallEnding.NOT_EXECUTED
                ended.release()
            has_ended = (
                ended.acquire() if deadline is None else ended.acquire(timeout=_left_s(deadline))
            )
        except BaseException as interruption:
            self._withdraw(call)
            interruption.add_note(f"{name} {describe_outcome(call)}")
            raise
        self._thread.wake_next()
        reason = None if has_ended else self._withdraw(call)
        if call.ending is CallEnding.ANSWERED:
            return
        if reason is None:
            raise self._link.error_of(call, name)
        raise error_of(call, name, reason, is_stopped=False)

    def _withdraw(self, call: LocalCall) -> str:
        """Withdraws a call and waits briefly for its outcome. Returns why it had not finished."""
        reason = f"timed out, because node {self._link.node_id} is busy"
        withdrawn = threading.Event()

        def withdraw() -> None:
            nonlocal reason
            self._link.withdraw(call)
            reason = self._link.describe_timeout()
            withdrawn.set()

        if self._thread.post(withdraw):
            withdrawn.wait(WITHDRAWAL_WAIT_S)
        return reason

    def wait_until[**Parameters, ResultT](
        self,
        query: Callable[Concatenate[ClassT, Parameters], ResultT | None],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Reruns a query after each state change, and returns its first truthy result.

        It may miss a short-lived state. The passing of time is not a state change, so use a timer
        for conditions that depend on time.

        Raises:
            UnavailableError: the wait timed out.
            NodeStoppedError: the node is not running.
        """
        return self._thread.run(lambda: self._on_loop.wait_until(query, *args, **kwargs))

    def wait_for_leader(self) -> int:
        """Waits until this node knows a leader, and returns its id.

        Raises:
            UnavailableError: the wait has timed out.
            NodeStoppedError: the node does not run.
        """
        return self._thread.run(self._on_loop.wait_for_leader)

    def _listen(
        self, add: Callable[[EventListener], None], callback: Callable[..., object], *, backlog: int
    ) -> EventListener:
        listener = EventListener(_in_a_thread(callback), backlog=backlog)
        self._thread.post_or_call(partial(add, listener))
        return listener


def _left_s(deadline: float) -> float:
    return min(max(0, deadline - monotonic_us() / 1e6), threading.TIMEOUT_MAX)


def _in_a_thread(callback: Callable[..., object]) -> Callable[..., Awaitable[None]]:
    if inspect.iscoroutinefunction(callback):
        raise TypeError("the callback is a coroutine function, which needs an AsyncEmbeddedNode")

    def run(*arguments: object) -> None:
        with logging_exceptions():
            callback(*arguments)

    return lambda *arguments: in_background(partial(run, *arguments))
