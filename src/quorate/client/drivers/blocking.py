"""Executes calls and keeps subscriptions in threads."""

import os
import selectors
import sys
import threading
import time
from abc import ABC, abstractmethod
from typing import Any, ClassVar, NamedTuple

from quorate.client.core.errors import NotExecutedError
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.steps import (
    Exchange,
    Listen,
    OpenLink,
    Pause,
    Step,
    StepResult,
    Steps,
    Words,
)
from quorate.client.core.pipelines.subscriber import SubscriberRequest, SubscriberState
from quorate.client.drivers.doorbell import Doorbell
from quorate.client.drivers.notices import log_outages, note_cancelled_pop
from quorate.runtime.clock import monotonic_us

STOP_TIMEOUT_S = 1.0
"""How long `close` waits for a subscriber's thread, which may be connecting to a silent node."""


class BlockingLink(ABC):
    """One connection at a time. Its methods raise one of `_FAILURES` if that cannot be used."""

    _FAILURES: ClassVar[tuple[type[Exception], ...]]

    def carry_out(self, step: Step | Listen, wake: Doorbell | None = None) -> StepResult:
        """Performs a step. `wake` ends a `Listen` early."""
        result = StepResult()
        try:
            match step:
                case Exchange(commands):
                    self._exchange(commands, result)
                case Listen(commands, timeout_us, probes):
                    if probes:
                        self._probe(result)
                    assert wake is not None
                    self._listen(commands, timeout_us, wake, result)
                case OpenLink(address):
                    self.close()
                    self._open(address)
                case Pause(duration_us):
                    time.sleep(duration_us / 1e6)
        except self._FAILURES as error:
            result.failure, result.is_refusal = error, self._is_refusal(error)
        result.now = monotonic_us()
        return result

    def _probe(self, result: StepResult) -> bool:
        """Returns whether the silent node is only busy, and notes that in the result."""
        is_busy = self._is_busy()
        if is_busy:
            result.busy_at = monotonic_us()
        return is_busy

    def _listen(
        self, commands: list[Words], timeout_us: int, wake: Doorbell, result: StepResult
    ) -> None:
        if commands:
            self._send(commands)
        self._collect(result.replies)
        if not result.replies:
            with selectors.DefaultSelector() as selector:  # eventlet removes `select.poll`
                selector.register(self._fileno(), selectors.EVENT_READ)
                selector.register(wake.socket, selectors.EVENT_READ)
                selector.select(timeout_us / 1e6)
            self._collect(result.replies)

    @property
    @abstractmethod
    def is_open(self) -> bool:
        """Whether it has a connection of this process, which the node may have ended."""

    @abstractmethod
    def close(self) -> None:
        """Closes the connection. Another thread may call this, to make the present step fail."""

    @abstractmethod
    def _open(self, address: str) -> None: ...

    @abstractmethod
    def _exchange(self, commands: list[Words], result: StepResult) -> None: ...

    @abstractmethod
    def _send(self, commands: list[Words]) -> None: ...

    @abstractmethod
    def _collect(self, replies: list[Any]) -> None:
        """Appends replies and messages that have arrived."""

    @abstractmethod
    def _fileno(self) -> int: ...

    @abstractmethod
    def _is_busy(self) -> bool:
        """Asks the silent node on a second connection; see `client.core.clerk.probes`."""

    @abstractmethod
    def _is_refusal(self, error: Exception) -> bool: ...


def execute(call: Steps[list[Any]], state: ClientState, link: BlockingLink) -> list[Any]:
    """Returns the replies of a call of `state`.

    If an exception from a signal handler interrupts a blocking pop, this learns the pop's outcome
    and puts its element back before the exception goes on. A second one ends that at once.
    """
    try:
        return _drive(call, state, link, None)
    except BaseException:
        try:
            link.close()
            if state.is_popping:
                state.cancel(monotonic_us())
                _finish_cancelled(call, state, link, StepResult.interrupted(monotonic_us()))
        finally:
            call.close()
            state.drop_queue()
        raise


def put_back(state: ClientState, link: BlockingLink) -> None:
    """Undoes the blocking pop of the last call, whose reply the program will not read."""
    _finish_cancelled(state.put_back(monotonic_us(), is_linked=link.is_open), state, link, None)


def _finish_cancelled(
    call: Steps[Any], state: ClientState, link: BlockingLink, result: StepResult | None
) -> None:
    try:
        _drive(call, state, link, result)
    except BaseException as outcome:
        note_cancelled_pop(outcome)
        if not isinstance(outcome, Exception):
            raise
    else:
        note_cancelled_pop(None)  # the exception has ended the core's generator
    finally:
        link.close()


def _drive(
    call: Steps[list[Any]], state: ClientState, link: BlockingLink, result: StepResult | None
) -> list[Any]:
    try:
        step = next(call) if result is None else call.send(result)
        while True:
            log_outages(state.outages)
            step = call.send(link.carry_out(step))
    except StopIteration as end:
        log_outages(state.outages)
        replies: list[Any] = end.value
        return replies


class _Submission(NamedTuple):
    """The events of a `submit` that waits. A finalizer may call it, so they need no shared lock."""

    stepped: threading.Event
    returned: threading.Event


class SubscriberThread:
    """Keeps subscriptions in a thread, so that they move on also while the program is busy.

    Any thread may use it. It counts as closed in a forked process and while the interpreter exits,
    because its thread is gone then, and may have left a lock held.

    Args:
        state: the subscriptions.
        link: for this object alone.
        bell: is rung when `take` would not wait.
    """

    def __init__(
        self, state: SubscriberState, link: BlockingLink, bell: Doorbell | None = None
    ) -> None:
        self._state = state
        self._link = link
        self._bell = bell
        self._wake = Doorbell()
        self._changed = threading.Condition()
        self._awaited: dict[SubscriberRequest, _Submission] = {}
        self._process = os.getpid()
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="quorate subscriber", daemon=True)
        self._thread.start()

    @property
    def is_closed(self) -> bool:
        return self._is_closed or self._process != os.getpid() or sys.is_finalizing()

    def submit(self, words: Words, patience_s: float | None = None) -> SubscriberRequest:
        """Sends a command. One that subscribes returns when it is in effect or has failed.

        Args:
            words: the command.
            patience_s: it also returns if the thread completes no step for this long. A finalizer
                that runs in that thread may be waiting for a lock of the caller.
        """
        request = self._state.submit(words)
        self._wake.ring()
        if request.is_subscribe:
            stepped, returned = threading.Event(), threading.Event()
            self._awaited[request] = _Submission(stepped, returned)
            try:
                while not (request.is_done or self._is_closed) and stepped.wait(patience_s):
                    stepped.clear()
            finally:
                del self._awaited[request]
                returned.set()
            if self._is_closed and not request.is_done:
                raise NotExecutedError("the subscription is closed")
        return request

    def wait(self, timeout_s: float | None) -> bool:
        """Returns whether there is something to `take`, at the latest after the timeout."""
        if self.is_closed:
            return False
        with self._changed:
            self._changed.wait_for(lambda: self._state.has_unread or self._is_closed, timeout_s)
            return self._state.has_unread and not self._is_closed

    def take(self, timeout_s: float | None) -> Any:  # noqa: ANN401 - a reply
        """Returns what `SubscriberState.take` does; None after the timeout, or when closed."""
        if self.is_closed:
            return None
        with self._changed:
            item = self._state.take() if self.wait(timeout_s) else None
        # redis-py notes the handler of a channel only after `submit` has returned.
        for request, submission in self._awaited.copy().items():
            if request.is_done:
                submission.returned.wait()
        return item

    def close(self) -> None:
        if self.is_closed:
            return
        with self._changed:
            self._is_closed = True
            self._notify()
            self._wake.ring()
        if threading.current_thread() is not self._thread:  # a finalizer runs in any thread
            self._thread.join(STOP_TIMEOUT_S)

    def _run(self) -> None:
        steps = self._state.run(monotonic_us())
        result = None
        try:
            while True:
                with self._changed:
                    if self._is_closed:
                        return
                    self._wake.clear()
                    step = next(steps) if result is None else steps.send(result)
                    self._notify()
                log_outages(self._state.outages)
                result = self._link.carry_out(step, self._wake)
        finally:
            self._link.close()
            with self._changed:
                self._is_closed = True
                self._wake.close()
                self._notify()

    def _notify(self) -> None:
        if self._bell is not None and (self._state.has_unread or self._is_closed):
            self._bell.ring()
        self._changed.notify_all()
        for submission in tuple(self._awaited.values()):
            submission.stepped.set()
