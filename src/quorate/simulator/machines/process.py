"""Simulated server and client processes, which can be paused and killed.

A process runs its actions (callbacks) in arrival order. Actions are queued while the process is
paused, and dropped once it has stopped.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

from quorate.replica.replicated_state import UnknownLevelError
from quorate.simulator.machines.memory_disk import StoppedError
from quorate.simulator.machines.network import ClientStream, Dial, StreamClient
from quorate.simulator.machines.scheduler import Scheduler, ServerClock
from quorate.storage.errors import StorageError

ProcessFailure = StoppedError | StorageError | UnknownLevelError
"""The errors that stop a process."""


class Process:
    """Runs actions until `end` is called, and queues them while paused.

    Args:
        before_each: called before each action.
        on_failure: called when an action raises an error that stops the process.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        before_each: Callable[[], None],
        on_failure: Callable[[ProcessFailure], None],
    ) -> None:
        self.is_over = False
        self._on_failure = on_failure
        self._before_each = before_each
        self._scheduler = scheduler
        self._paused_until = 0
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_busy = False

    @property
    def is_behind(self) -> bool:
        """Whether actions are queued, waiting for a pause to end."""
        return bool(self._waiting)

    @property
    def is_paused(self) -> bool:
        return self._scheduler.now < self._paused_until

    def pause(self, duration_us: int) -> None:
        """Runs nothing for a while, as after SIGSTOP."""
        self._paused_until = max(self._paused_until, self._scheduler.now + duration_us)
        self._scheduler.at(self._paused_until, self._run_waiting)

    def end(self) -> None:
        """Drops all waiting and future actions."""
        self.is_over = True

    def do(self, action: Callable[[], None]) -> None:
        """Runs an action now, or queues it behind the actions that are already waiting."""
        self._waiting.append(action)
        self._run_waiting()

    def at(self, time: int, action: Callable[[], None]) -> None:
        """Runs an action at a virtual time."""
        self._scheduler.at(time, partial(self.do, action))

    def after(self, delay: int, action: Callable[[], None]) -> None:
        """Runs an action after a delay in virtual microseconds."""
        self._scheduler.after(delay, partial(self.do, action))

    def _run_waiting(self) -> None:
        if self._is_busy:
            return
        self._is_busy = True
        while self._waiting and not self.is_over and not self.is_paused:
            self._before_each()
            try:
                self._waiting.popleft()()
            except (StoppedError, StorageError, UnknownLevelError) as error:
                self._on_failure(error)
        self._is_busy = False


class Timers(Protocol):
    """A clock in microseconds that runs actions: a `Scheduler`, or a `ClientProcess`."""

    @property
    def now(self) -> int:
        """The present time."""

    def at(self, time: int, action: Callable[[], None]) -> None:
        """Schedules an action for `time`, or for now if `time` has passed."""

    def after(self, delay: int, action: Callable[[], None]) -> None:
        """Schedules an action after a delay."""


class ClientProcess:
    """Runs a client's timers and connections. All times refer to the client's own clock.

    An action that raises `StoppedError` kills the process.
    """

    def __init__(self, scheduler: Scheduler, clock: ServerClock, dial: Dial) -> None:
        self._process = Process(
            scheduler, before_each=lambda: None, on_failure=lambda _: self.kill()
        )
        self._clock = clock
        self._dial = dial
        self._streams: dict[_Connection, ClientStream] = {}

    @property
    def now(self) -> int:
        return self._clock.now

    def do(self, action: Callable[[], None]) -> None:
        self._process.do(action)

    def at(self, time: int, action: Callable[[], None]) -> None:
        self._process.at(self._clock.virtual_time(time), action)

    def after(self, delay: int, action: Callable[[], None]) -> None:
        self.at(self.now + delay, action)

    def dial(self, address: str, client: StreamClient) -> ClientStream:
        connection = _Connection(self._process, client, self._streams.pop)
        stream = self._streams[connection] = self._dial(address, connection)
        return stream

    def pause(self, duration_us: int) -> None:
        """Pauses the process for a while, as SIGSTOP does. The clock keeps running."""
        self._process.pause(duration_us)

    def kill(self) -> None:
        self._process.end()
        self.break_connections()

    def break_connections(self) -> None:
        for stream in self._streams.values():
            stream.close()


class _Connection:
    """Holds the events of a stream back while the process is paused."""

    def __init__(
        self, process: Process, client: StreamClient, forget: Callable[[_Connection], object]
    ) -> None:
        self._process = process
        self._client = client
        self._forget = forget

    def connected(self) -> None:
        self._process.do(self._client.connected)

    def data_received(self, data: bytes) -> None:
        self._process.do(partial(self._client.data_received, data))

    def connection_lost(self) -> None:
        self._forget(self)
        self._process.do(self._client.connection_lost)
