"""The driver of a simulated `LeaseKeeper`. It is the twin of `client.clerk.locks.driver`."""

from collections.abc import Callable
from functools import partial

from quorate.client.core.coordination.contender import Contender
from quorate.client.core.coordination.keeper import LeaseKeeper, LockCall, LockEvent
from quorate.client.core.coordination.scripts import Standing
from quorate.client.core.errors import ClerkError
from quorate.testing.simulator.workloads.coordination.clerk import SimulatedClerk

LockResult = Standing | int | ClerkError


class SimulatedKeeper:
    """Makes the keeper's calls, and keeps its subscription and its timer.

    Args:
        client_id: the unique name of the process.
        clerk: makes the calls.
        on_event: receives each event of a contender.
        on_result: sees each result before the keeper does.
    """

    def __init__(
        self,
        client_id: bytes,
        clerk: SimulatedClerk,
        *,
        on_event: Callable[[LockEvent], None],
        on_result: Callable[[LockCall, LockResult], None],
    ) -> None:
        self._keeper = LeaseKeeper(client_id)
        self._clerk = clerk
        self._process = clerk.process
        self._on_event = on_event
        self._on_result = on_result
        self._alarm: int | None = None

    @property
    def is_idle(self) -> bool:
        return self._keeper.is_idle

    def acquire(self, contender: Contender, timeout_us: int | None) -> None:
        self._keeper.acquire(contender, self._process.now, timeout_us)
        self._turn()

    def release(self, contender: Contender) -> None:
        self._keeper.release(contender, self._process.now)
        self._turn()

    def _turn(self) -> None:
        ready = self._keeper.take_ready()
        for event in ready.events:
            self._on_event(event)
        for call in ready.calls:
            self._clerk.call(call.operation, call.deadline, partial(self._answered, call))
        if ready.subscribe:
            self._clerk.subscribe(self._keeper.channel, self._receive)
        due = self._keeper.deadline()
        if due is not None and (self._alarm is None or due < self._alarm):
            self._alarm = due
            self._process.at(due, partial(self._wake, due))

    def _wake(self, alarm: int) -> None:
        if alarm == self._alarm:
            self._alarm = None
            self._keeper.wake(self._process.now)
            self._turn()

    def _answered(self, call: LockCall, result: LockResult) -> None:
        self._on_result(call, result)
        self._keeper.answered(call, result, self._process.now)
        self._turn()

    def _receive(self, item: object) -> None:
        match item:
            case [b"message", _, bytes(message)]:
                self._keeper.notified(message, self._process.now)
            case ClerkError():
                self._keeper.subscription_failed(item, self._process.now)
            case _:  # the confirmation, or a gap
                self._keeper.subscribed(self._process.now)
        self._turn()
