"""Executes calls and keeps subscriptions in an event loop."""

import asyncio
import contextlib
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, ClassVar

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
from quorate.client.drivers.notices import log_outages, note_cancelled_pop
from quorate.runtime.clock import monotonic_us


class AsyncLink(ABC):
    """One connection at a time. Its methods raise one of `_FAILURES` if that cannot be used.

    Attributes:
        wake: ends a `Listen`. It is set when something arrives, and may be set from outside.
    """

    _FAILURES: ClassVar[tuple[type[Exception], ...]]

    def __init__(self) -> None:
        self.wake = asyncio.Event()

    async def carry_out(self, step: Step | Listen) -> StepResult:
        result = StepResult()
        try:
            match step:
                case Exchange(commands):
                    await self._exchange(commands, result)
                case Listen(commands, timeout_us, probes):
                    if probes:
                        await self._probe(result)
                    await self._listen(commands, timeout_us, result)
                case OpenLink(address):
                    await self.close()
                    await self._open(address)
                case Pause(duration_us):
                    await asyncio.sleep(duration_us / 1e6)
        except self._FAILURES as error:
            result.failure, result.is_refusal = error, self._is_refusal(error)
        result.now = monotonic_us()
        return result

    async def _probe(self, result: StepResult) -> bool:
        """Returns whether the silent node is only busy, and notes that in the result."""
        is_busy = await self._is_busy()
        if is_busy:
            result.busy_at = monotonic_us()
        return is_busy

    async def _listen(self, commands: list[Words], timeout_us: int, result: StepResult) -> None:
        self.wake.clear()
        if commands:
            await self._send(commands)
        self._collect(result.replies)
        if not result.replies:
            timer = asyncio.get_running_loop().call_later(timeout_us / 1e6, self.wake.set)
            try:
                await self.wake.wait()
            finally:
                timer.cancel()
            self._collect(result.replies)

    @property
    @abstractmethod
    def is_open(self) -> bool:
        """Whether it has a connection of this process, which the node may have ended."""

    @abstractmethod
    async def close(self) -> None:
        """Closes the connection. Another task may call this, to make the present step fail."""

    @abstractmethod
    async def _open(self, address: str) -> None: ...

    @abstractmethod
    async def _exchange(self, commands: list[Words], result: StepResult) -> None: ...

    @abstractmethod
    async def _send(self, commands: list[Words]) -> None: ...

    @abstractmethod
    def _collect(self, replies: list[Any]) -> None:
        """Appends replies and messages that have arrived."""

    @abstractmethod
    async def _is_busy(self) -> bool:
        """Asks the silent node on a second connection; see `client.core.clerk.probes`."""

    @abstractmethod
    def _is_refusal(self, error: Exception) -> bool: ...


async def execute(call: Steps[list[Any]], state: ClientState, link: AsyncLink) -> list[Any]:
    """Returns the replies of a call of `state`.

    If a blocking pop is cancelled, this learns the pop's outcome and puts its element back before
    the cancellation goes on.
    """
    try:
        return await _drive(call, state, link, None)
    except BaseException as error:
        try:
            if state.is_popping and not isinstance(error, GeneratorExit):
                state.cancel(monotonic_us())
                finishing = asyncio.create_task(_finish_cancelled(call, state, link))
                while not finishing.done():
                    with contextlib.suppress(asyncio.CancelledError):  # anyio cancels repeatedly
                        await asyncio.wait([finishing])
        finally:
            call.close()
            state.drop_queue()
            await link.close()
        raise


async def _finish_cancelled(call: Steps[list[Any]], state: ClientState, link: AsyncLink) -> None:
    try:
        await link.close()
        await _drive(call, state, link, StepResult.interrupted(monotonic_us()))
    except BaseException as outcome:
        note_cancelled_pop(outcome)
        if not isinstance(outcome, Exception):
            raise


async def _drive(
    call: Steps[list[Any]], state: ClientState, link: AsyncLink, result: StepResult | None
) -> list[Any]:
    try:
        step = next(call) if result is None else call.send(result)
        while True:
            log_outages(state.outages)
            step = call.send(await link.carry_out(step))
    except StopIteration as end:
        log_outages(state.outages)
        replies: list[Any] = end.value
        return replies


class SubscriberTask:
    """Keeps subscriptions in a task; its methods are those of `SubscriberThread`."""

    def __init__(self, state: SubscriberState, link: AsyncLink) -> None:
        self._state = state
        self._link = link
        self._changed = asyncio.Event()
        self._awaited: set[SubscriberRequest] = set()
        self._task = asyncio.create_task(self._run(), name="quorate subscriber")
        self._task.add_done_callback(lambda _: self._changed.set())

    @property
    def is_closed(self) -> bool:
        return self._task.done()

    @property
    def has_unread(self) -> bool:
        return self._state.has_unread

    async def submit(self, words: Words) -> SubscriberRequest:
        request = self._state.submit(words)
        self._link.wake.set()
        if request.is_subscribe:
            self._awaited.add(request)
            try:
                if not await self._until(lambda: request.is_done):
                    raise NotExecutedError("the subscription is closed")
            finally:
                self._awaited.remove(request)
        return request

    async def take(self, timeout_s: float | None) -> Any:  # noqa: ANN401 - a reply
        if not self.has_unread:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._until(lambda: self.has_unread)
        if any(request.is_done for request in self._awaited):
            await asyncio.sleep(0)  # redis-py notes a channel's handler after `submit` has returned
        return self._state.take() if self.has_unread and not self.is_closed else None

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])

    async def _until(self, condition: Callable[[], bool]) -> bool:
        """Waits until the condition holds or the task has ended; returns the condition."""
        while not condition() and not self.is_closed:
            self._changed.clear()
            await self._changed.wait()
        return condition()

    async def _run(self) -> None:
        steps = self._state.run(monotonic_us())
        step = next(steps)
        task = asyncio.current_task()
        assert task is not None
        try:
            while not task.cancelling():  # a timeout in a library may swallow the cancellation
                step = steps.send(await self._link.carry_out(step))
                self._changed.set()
                log_outages(self._state.outages)
        finally:
            await self._link.close()
