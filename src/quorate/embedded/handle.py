"""The calls and events of a node, for threads."""

import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Concatenate, Final

from quorate.client.core.errors import ClerkError
from quorate.embedded.async_handle import AsyncNodeHandle
from quorate.embedded.base_handle import (
    BaseNodeHandle,
    ClassT_co,
    Parameters,
    ResultT,
    check_timeout,
)
from quorate.embedded.class_calls import ClassCalls
from quorate.embedded.errors import describe_outcome, error_of
from quorate.embedded.events import EventListener, logging_exceptions
from quorate.embedded.link import NodeLink
from quorate.embedded.node_thread import NodeThread
from quorate.embedded.services import EmptyQuery
from quorate.node.local.call import CallEnding, LocalCall
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us

WITHDRAWAL_WAIT_S: Final = 0.2
"""How long a call that has timed out waits to hear whether it was sent. The node may be busy."""


class NodeHandle(BaseNodeHandle[ClassT_co]):
    """The calls and events of an `EmbeddedNode`, with one timeout. Any thread may use it."""

    def __init__(
        self, link: NodeLink, calls: ClassCalls, thread: NodeThread, timeout_s: float | None = None
    ) -> None:
        super().__init__(link, calls, timeout_s)
        self._thread = thread
        self._on_loop: AsyncNodeHandle[ClassT_co] = AsyncNodeHandle(link, calls, timeout_s)

    def with_timeout(self, seconds: float | None) -> "NodeHandle[ClassT_co]":
        """Returns a handle on the same node, with this timeout for each call and wait."""
        return NodeHandle(self._link, self._calls, self._thread, check_timeout(seconds))

    # ------------------------------------------------------------------ calls

    def call(
        self,
        method: Callable[Concatenate[ClassT_co, Parameters], ResultT],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> ResultT:
        """Runs a command or a query of the class, and returns its result or raises its exception.

        The call waits for a leader, and is repeated until its outcome is known. A command takes
        effect once. Calls on one node take effect in the order in which they began.

        After Ctrl-C, a note on the `KeyboardInterrupt` says what became of the call.

        Raises:
            TypeError: the arguments do not fit the method's annotations.
            NotExecutedError: the call had no effect and never will. It has timed out or is too
                large, or the node does not run (`NodeStoppedError`).
            OutcomeUnknownError: the command was sent, and then timed out or its node stopped. It
                takes effect at most once.
        """
        call, name = self._calls.prepare(method, args, kwargs)
        deadline = None if self._timeout_s is None else monotonic_us() / 1e6 + self._timeout_s
        self._run(call, name, deadline)
        if self._calls.needs_own_run(call):
            with suppress(ClerkError):  # the outcome is known without it
                self._run(LocalCall(query=EmptyQuery()), f"the traceback of {name}", deadline)
        result: ResultT = self._calls.result_of(call)
        return result

    def _run(self, call: LocalCall, name: str, deadline: float | None) -> None:
        """Makes a call, and returns when it is answered."""
        self._thread.check_caller()
        ended = threading.Lock()  # several times as quick as a future
        ended.acquire()
        call.waiter = partial(self._thread.release, ended)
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
        """Withdraws a call, and waits briefly for its ending; returns why it had none before."""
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

    # ------------------------------------------------------------------ waiting

    def wait_until(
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
        return self._thread.run(lambda: self._on_loop.wait_until(query, *args, **kwargs))

    def wait_for_leader(self) -> int:
        """Waits until this node knows a leader, and returns its id.

        Raises:
            UnavailableError: the wait has timed out.
            NodeStoppedError: the node does not run.
        """
        return self._thread.run(self._on_loop.wait_for_leader)

    # ------------------------------------------------------------------ events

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
