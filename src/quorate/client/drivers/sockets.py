"""The base class of both drivers, which moves data between a core and its sockets.

A *turn* is one iteration of the driver's loop. It reads the sockets, runs the posted calls and
actions, and performs the I/O that the core requests. A turn never blocks. Subclasses decide when to
run a turn, and how a caller waits.

Ctrl-C can interrupt a turn at any point. An interruption during I/O may lose bytes, so the sockets
are replaced. An interruption inside the core may leave inconsistent state, so the core is replaced.
Even then no write is executed twice. However, the writes in progress have an unknown outcome and
are not fenced, so they may still take effect later.

The driver checks the process id on each call, because servers such as uWSGI fork without running
Python's fork hooks. A child process gets a new core and closes its copies of the sockets, which
leaves the parent's connections open.
"""

import os
import threading
import weakref
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from mypy_extensions import mypyc_attr

from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.engine.deadlines import NEVER
from quorate.client.core.engine.interface import (
    CallingCore,
    CallOutcome,
    ClerkReady,
    Connect,
    Core,
    DriverCall,
    Ticket,
)
from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.errors import ClerkError, OutcomeUnknownError
from quorate.client.drivers.dialer import Dialed, Dialer
from quorate.client.drivers.own_delay import OwnDelay
from quorate.runtime.clock import monotonic_us
from quorate.wire.errors import ProtocolError

_NOWHERE: Final = 0
_IN_IO: Final = 1
_IN_CORE: Final = 2
_NO_TICKET = Ticket(0)


@mypyc_attr(native_class=False)
class _Lifetime:
    """Is freed together with its driver. A compiled class cannot have a weak reference itself."""


@mypyc_attr(allow_interpreted_subclasses=True)
class SocketDriver[CoreT: Core](ABC):
    """A `CoreDriver` with real sockets. It creates its core on first use in each process."""

    def __init__(
        self, new_core: Callable[[], CoreT], dialer: Dialer, cluster: KnownCluster
    ) -> None:
        self.on_turn: Callable[[], object] | None = None
        """Called after each turn, for a core whose output is not limited to call outcomes."""
        self.awaits_pushes = False
        """Whether the kernel should notice quickly that an idle connection has failed."""
        self._new_core = new_core
        self._dialer = dialer
        self._cluster = cluster
        self._is_closed = False
        self._process = 0
        self._start_locks: dict[int, threading.RLock] = {}
        self._connections: dict[int, BlockingConnection] = {}
        self._lifetime = _Lifetime()
        weakref.finalize(self._lifetime, _close_all, self._connections).atexit = False

    @property
    def core(self) -> CoreT:
        """The core, for reading only. Use `post` to modify it."""
        self._enter_process()
        return self._core

    def submit(self, call: DriverCall) -> None:
        self._post(call)

    def abandon(self, call: DriverCall) -> None:
        call.on_result = None
        self._post(partial(self._abandon, call))

    def post(self, action: Callable[[CoreT, int], object]) -> None:
        self._post(action)

    def _close_core(self) -> None:
        self._is_closed = True
        self.post(lambda core, now: core.close(now))

    def _enter_process(self) -> None:
        if (process := os.getpid()) != self._process:
            with self._start_locks.setdefault(process, threading.RLock()):
                if process != self._process:
                    self._cluster.enter_process(process)
                    self._start()
                    self._process = process

    def _start(self) -> None:
        """Initializes the per-process state."""
        _close_all(self._connections)
        self._attempts: dict[int, object] = {}
        self._calls: dict[Ticket, DriverCall] = {}
        self._posted: deque[DriverCall | Callable[[Any, int], object]] = deque()
        self._ended: deque[DriverCall] = deque()
        self._congested: set[int] = set()  # the connections with unsent bytes
        self._wake_at: int = NEVER
        self._own_delay: OwnDelay | None = None  # set while connections are being opened
        self._stage: int = _NOWHERE
        self._interrupted: int = _NOWHERE
        self._replace_core()

    def _replace_core(self) -> None:
        self._core = self._new_core()
        if self._is_closed:
            self._core.close(monotonic_us())

    # ------------------------------------------------------------------ a turn

    def _turn(self, ready: Iterable[int]) -> int:
        """Runs one turn and returns its start time. `ready` lists the connections to check."""
        try:
            if self._interrupted:
                self._recover()
            now = monotonic_us()
            if now >= self._wake_at:
                self._wake(now)
            else:
                for number in ready:
                    self._transfer(number, now)
            self._advance(now)
            while self._posted:
                self._advance(monotonic_us())
        except BaseException:
            self._interrupted = max(self._interrupted, self._stage)
            raise
        finally:
            self._stage = _NOWHERE
        return now

    def _deadline(self) -> int | None:
        """Returns when the next turn is due even if nothing happens; None for never."""
        due = self._core.deadline()
        if self._own_delay is None:
            return due
        if not self._core.is_connecting:
            self._own_delay = None
            return due
        return min(due or NEVER, self._own_delay.due_at)

    def _wake(self, now: int) -> None:
        if self._own_delay is not None:
            self._stage = _IN_CORE
            self._core.delayed(self._own_delay.measure(now, list(self._attempts.values())))
        for number, connection in list(self._connections.items()):
            # Read first, so that a pause of this process is not mistaken for a silent node.
            self._transfer(number, now)
            if connection.take_progress():
                self._core.progressed(number, now)
        self._stage, self._wake_at = _IN_CORE, NEVER
        self._core.wake(now)

    def _transfer(self, number: int, now: int) -> None:
        connection = self._connections.get(number)
        if connection is None:
            return
        self._stage = _IN_IO
        try:
            replies = connection.take_replies()
            if connection.outgoing:
                self._flush(number, connection)
        except (OSError, ProtocolError) as error:
            self._stage = _IN_CORE
            self._report_loss(number, error, self._core, now)
            return
        if replies is not None:
            self._stage = _IN_CORE
            if not replies:
                self._core.progressed(number, now)
            for reply in replies:
                self._core.received(number, reply, now)

    def _advance(self, now: int) -> None:
        self._stage = _IN_CORE
        core: Any = self._core
        while self._posted:
            if isinstance(posted := self._posted.popleft(), DriverCall):
                self._begin(posted, core, now)
            else:
                posted(core, now)
        ready: ClerkReady = core.take_ready()
        for outcome in ready.outcomes:
            if (call := self._calls.get(outcome.ticket)) is not None:
                call.outcome = outcome
                del self._calls[outcome.ticket]  # not `pop`: Ctrl-C after it would drop the call
                if call.on_result is not None:
                    self._ended.append(call)
        self._stage = _IN_IO
        if ready.requests or ready.disconnect or ready.connect:
            self._carry_out(ready, now)
        while self._ended:
            call = self._ended.popleft()
            if call.on_result is not None and call.outcome is not None:
                call.on_result(call.outcome.result)
        if self.on_turn is not None:
            self.on_turn()

    def _begin(self, call: DriverCall, core: CallingCore, now: int) -> None:
        try:
            call.ticket = core.call(call.request, now, call.deadline)
            self._calls[call.ticket] = call
        except ClerkError as error:
            self._fail(call, error)

    def _fail(self, call: DriverCall, error: ClerkError) -> None:
        call.outcome = CallOutcome(_NO_TICKET, error)
        self._ended.append(call)

    def _abandon(self, call: DriverCall, core: CallingCore, now: int) -> None:
        if call.ticket is not None and self._calls.get(call.ticket) is call:
            if core.abandon(call.ticket, now):
                del self._calls[call.ticket]
            else:  # the call ended in this turn, and its outcome is about to be reported
                call.on_result = lambda _: self.abandon(call)
        elif call.outcome is not None and call.outcome.reply is not None:
            core.put_back(call.request, call.outcome.reply, now)

    def _carry_out(self, ready: ClerkReady, now: int) -> None:
        for number in ready.disconnect:
            if number in ready.final_requests and number in self._connections:
                self._connections[number].send_last(ready.final_requests[number])
            self._disconnect(number)
        for to in ready.connect:
            self._own_delay = OwnDelay(now)
            self._dial(to)
        for number, requests in ready.requests.items():
            connection = self._connections[number]
            try:
                connection.queue(requests)
                self._flush(number, connection)
            except OSError as error:
                self._posted.append(partial(self._report_failed_send, number, error))

    def _flush(self, number: int, connection: BlockingConnection) -> None:
        connection.flush()
        if bool(connection.outgoing) != (number in self._congested):
            self._congested ^= {number}
            self._watch(number, connection)

    def _disconnect(self, number: int) -> None:
        self._attempts.pop(number, None)
        self._congested.discard(number)
        if (connection := self._connections.pop(number, None)) is not None:
            self._discard(connection)

    def _disconnect_all(self) -> None:
        for number in (*self._attempts, *self._connections):
            self._disconnect(number)

    def _dialed(
        self, number: int, attempt: object, result: Dialed | Exception, core: Core, now: int
    ) -> None:
        if self._attempts.get(number) is not attempt:  # the core has cancelled this attempt
            if isinstance(result, Dialed):
                result.connection.close()
            return
        del self._attempts[number]
        if isinstance(result, Dialed):
            self._connections[number] = result.connection
            self._watch(number, result.connection)
            if self.awaits_pushes:
                result.connection.probe_often()
            core.connected(number, now, result.login, result.connection.distance_us())
        else:
            problem = self._dialer.lasting_problem(result)
            reason = problem or getattr(result, "strerror", None) or str(result)
            core.connection_lost(number, now, reason, is_tls_problem=bool(problem))

    def _report_failed_send(self, number: int, error: Exception, core: Core, now: int) -> None:
        self._transfer(number, now)  # the node may have said why it has closed the connection
        self._stage = _IN_CORE
        self._report_loss(number, error, core, now)

    def _report_loss(self, number: int, error: Exception, core: Core, now: int) -> None:
        if isinstance(error, ProtocolError):
            core.connection_lost(number, now, str(error))
        else:
            problem = self._dialer.lasting_problem(error)
            core.connection_lost(number, now, problem, is_tls_problem=bool(problem))

    def _recover(self) -> None:
        self._stage = _IN_CORE
        self._disconnect_all()
        if self._interrupted == _IN_IO:
            self._core.disconnected(monotonic_us())
        else:
            if self._core.is_putting_back:
                self._cluster.outages.note_lost_element("the client was interrupted")
            self._replace_core()
            calls, self._calls = self._calls, {}
            for call in calls.values():
                if call.request.is_write:
                    self._fail(call, OutcomeUnknownError("a call on its link was interrupted"))
                else:
                    self._posted.appendleft(call)
        self._interrupted = _NOWHERE

    # ------------------------------------------------------------------ for subclasses to implement

    @abstractmethod
    def _post(self, posted: DriverCall | Callable[[Any, int], object]) -> None:
        """Appends to `_posted`, and ensures that a turn will run."""

    @abstractmethod
    def _dial(self, to: Connect) -> None:
        """Starts connecting: adds an entry to `_attempts`, and later posts `_dialed`."""

    @abstractmethod
    def _watch(self, number: int, connection: BlockingConnection, /) -> None:
        """Watches a connection for input, and for writability while it has unsent bytes."""

    @abstractmethod
    def _discard(self, connection: BlockingConnection) -> None:
        """Stops watching a connection, and aborts it."""


def _close_all(connections: dict[int, BlockingConnection]) -> None:
    while connections:
        connections.popitem()[1].close()
