"""Runs the handler for a client's current command, and tracks what the handler is waiting for.

A handler is an `Exchange`: a generator that yields one request or pause at a time, receives the
result of each, and returns the encoded replies.
"""

from collections import OrderedDict
from collections.abc import Generator
from functools import partial
from typing import Any, NamedTuple, Protocol

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.pipelines.requests import LinkRequest
from quorate.proxy.core.links.pinned import Pin, PinLostError
from quorate.proxy.core.links.shared import DrivenLink, ProxyHost


class LinkCall:
    """A request with its link. Its result is the replies, or an exception."""

    __slots__ = ("deadline", "link", "may_reroute", "request")

    def __init__(self, link: DrivenLink | Pin, request: LinkRequest, deadline: int | None) -> None:
        self.link = link
        self.request = request
        self.deadline = deadline
        self.may_reroute = False
        """Whether another link may answer the request if its pinned link ends."""


class WaitQueue:
    """Paused executions, in the order of their arrival."""

    def __init__(self) -> None:
        self.waiting: OrderedDict[ClientExecution, None] = OrderedDict()

    def wake_first(self) -> None:
        next(iter(self.waiting)).interrupt(WOKEN)

    def wake_all(self) -> None:
        for execution in list(self.waiting):
            if execution in self.waiting:
                execution.interrupt(WOKEN)


WOKEN = object()


class Pause(NamedTuple):
    """A wait until a time or in a queue. The result is None on timeout, or else `WOKEN`."""

    until: int | None
    queue: WaitQueue | None = None
    blocks: bool = False
    """Whether the client counts as blocked. Then the result may also be an exception."""


type Exchange[ResultT] = Generator[LinkRequest | LinkCall | Pause, Any, ResultT]
"""A command handler. For a bare `LinkRequest`, `ProxyClient` chooses the link and deadline."""


_Steps = Generator[LinkRequest | LinkCall | Pause | list[bytes], Any]


def _yielding_replies(exchange: Exchange[list[bytes]]) -> _Steps:
    """Yields the replies last. That is cheaper than the `StopIteration` that would return them."""
    replies = yield from exchange
    yield replies


class DisconnectError(Exception):
    """Ends a connection without a reply. Only a pipeline that has not written may raise it."""


class ExecutionOwner(Protocol):
    def route(self, request: LinkRequest) -> LinkCall: ...

    def resume(self, result: object) -> None:
        """Has to pass the result to `ClientExecution.advance`."""

    def note_unanswered(self, call: LinkCall) -> None:
        """Called for each request that failed or was abandoned."""


class ClientExecution:
    """Runs one `Exchange` at a time for a client.

    It is in one of three states:

    * *idle*: there is no exchange;
    * *running*: the exchange is being advanced, and `waits_for` is None;
    * *waiting*: `waits_for` is a request on a link, or a pause.

    Invariant: each wait ends once, by its result, by `interrupt` or by `cancel`. Later results of
    that wait are ignored.
    """

    def __init__(self, host: ProxyHost, owner: ExecutionOwner) -> None:
        self.is_idle = True
        self.waits_for: LinkCall | Pause | None = None
        self.request: LinkRequest | None = None
        """The request in `waits_for`, or None if no request is outstanding."""
        self.written_on: DrivenLink | Pin | None = None
        """The link that has answered a write of this exchange."""
        self._exchange: _Steps | None = None
        self._call: DriverCall | None = None  # the driver's call for `waits_for`
        self._host = host
        self._owner = owner

    @property
    def is_blocked(self) -> bool:
        """Whether the command is waiting for an element, and has not taken one."""
        if self.request is not None:
            return self.request.slice_at is not None
        return isinstance(self.waits_for, Pause) and self.waits_for.blocks

    def start(self, exchange: Exchange[list[bytes]]) -> None:
        """Starts an exchange. Call `advance(None)` next."""
        assert self.is_idle
        self._exchange, self.is_idle, self.written_on = _yielding_replies(exchange), False, None

    def advance(self, result: object) -> list[bytes] | None:
        """Runs the exchange up to its next wait. Returns its replies if it has ended instead."""
        exchange = self._exchange
        assert exchange is not None
        wanted = exchange.send(result)
        if isinstance(wanted, list):
            was_cancelled, self.is_idle, self._exchange = self.is_idle, True, None
            return None if was_cancelled else wanted
        if self.is_idle:  # the client was closed meanwhile, for lack of memory
            exchange.close()
        elif isinstance(wanted, Pause):
            self._pause(wanted)
        else:
            self._submit(wanted if isinstance(wanted, LinkCall) else self._owner.route(wanted))
        return None

    def interrupt(self, result: object) -> None:
        """Ends the current wait with this result."""
        self._stop_waiting()
        self._owner.resume(result)

    def cancel(self) -> None:
        """Drops the exchange."""
        exchange, self._exchange, self.is_idle = self._exchange, None, True
        if exchange is not None and self.waits_for is not None:
            self._stop_waiting()
            exchange.close()

    def _submit(self, call: LinkCall) -> None:
        self.waits_for, self.request = call, call.request
        self._call = DriverCall(call.request, call.deadline, self._answered)
        call.link.submit(self._call)

    def _answered(self, result: object) -> None:
        call = self.waits_for
        self.waits_for = self.request = self._call = None
        assert isinstance(call, LinkCall)
        if isinstance(result, Exception):
            if call.may_reroute and isinstance(result, PinLostError):
                self._submit(self._owner.route(call.request))
                return
            self.written_on = None
            self._owner.note_unanswered(call)
        elif call.request.is_write:
            self.written_on = call.link
        self._owner.resume(result)

    def _pause(self, pause: Pause) -> None:
        self.waits_for = pause
        if pause.queue is not None:
            pause.queue.waiting[self] = None
        if pause.until is not None:
            delay_us = max(0, pause.until - self._host.now())
            self._host.call_later(delay_us, partial(self._end_pause, pause))

    def _end_pause(self, pause: Pause) -> None:
        if self.waits_for is pause:
            self.interrupt(None)

    def _stop_waiting(self) -> None:
        wait, call = self.waits_for, self._call
        self.waits_for = self.request = self._call = None
        if isinstance(wait, LinkCall):
            assert call is not None
            wait.link.abandon(call)
            self._owner.note_unanswered(wait)
        elif wait is not None and wait.queue is not None:
            del wait.queue.waiting[self]
