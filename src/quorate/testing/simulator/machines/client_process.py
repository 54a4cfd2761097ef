"""The process of a simulated client that has a clock of its own, and can be paused and killed."""

from collections.abc import Callable
from functools import partial
from typing import Protocol

from quorate.testing.simulator.machines.clock import ServerClock
from quorate.testing.simulator.machines.process import Process, ProcessFailure
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.machines.stream import ClientStream, Dial, StreamClient


class Timers(Protocol):
    """A clock in microseconds that runs actions: a `Scheduler`, or a `ClientProcess`."""

    @property
    def now(self) -> int:
        """The present time."""

    def at(self, time: int, action: Callable[[], None]) -> None:
        """Schedules an action for a time; for now if that has passed."""

    def after(self, delay: int, action: Callable[[], None]) -> None:
        """Schedules an action after a delay."""


class ClientProcess:
    """Runs the timers and the connections of a client. All times are those of its own clock.

    Args:
        scheduler: virtual time.
        clock: the clock of its machine.
        dial: connects to a server.
    """

    def __init__(self, scheduler: Scheduler, clock: ServerClock, dial: Dial) -> None:
        self._process = Process(scheduler, before_each=lambda: None, on_failure=_raise)
        self._clock = clock
        self._dial = dial
        self._streams: dict[_Connection, ClientStream] = {}

    @property
    def now(self) -> int:
        return self._clock.now

    def at(self, time: int, action: Callable[[], None]) -> None:
        self._process.at(self._clock.virtual_time(time), action)

    def after(self, delay: int, action: Callable[[], None]) -> None:
        self.at(self.now + delay, action)

    def dial(self, address: str, client: StreamClient) -> ClientStream:
        connection = _Connection(self._process, client, self._streams.pop)
        stream = self._streams[connection] = self._dial(address, connection)
        return stream

    def pause(self, duration_us: int) -> None:
        """Runs nothing for a while, as after SIGSTOP. The clock goes on."""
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
        self, process: Process, client: StreamClient, forget: Callable[["_Connection"], object]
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


def _raise(error: ProcessFailure) -> None:
    raise error
