"""The driver that runs a client core in the application's own threads.

Each calling thread sends its own request. One of the waiting threads acts as the *reader*: it polls
the sockets and runs the driver's turns (see `sockets`) for all of them. When the reader is done, it
wakes another thread to take over. The driver blocks only in `select` and `threading`, both of which
gevent patches.

Nothing runs between calls, unless a popped element has to be put back. Otherwise, extra threads are
used only for connecting, because a DNS lookup cannot be interrupted.

A signal handler or finalizer may make a call while its thread is inside another call. The nested
call gets its own core, because the interrupted core may be in the middle of a turn.

This module is not compiled, because compiled code runs no signal handlers. A waiting thread could
otherwise ignore Ctrl-C.
"""

from __future__ import annotations

import _thread
import atexit
import contextlib
import os
import select
import sys
import threading
import weakref
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.engine.deadlines import NEVER, deadline_after
from quorate.client.core.engine.interface import Connect, Core, DriverCall
from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.caller import RedisCaller
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import CANCELLED_TIMEOUT_US, RequestPlan
from quorate.client.drivers.dialer import Dialed
from quorate.client.drivers.doorbell import Doorbell, SpareBells
from quorate.client.drivers.notices import log_outages
from quorate.client.drivers.own_delay import DialingThread
from quorate.client.drivers.sockets import SocketDriver
from quorate.runtime.clock import monotonic_us

if TYPE_CHECKING:
    from quorate.client.core.clerk.operations import Operation, Plan


MAX_SLEEP_US = 1_000_000
"""After this long, a waiting thread runs a turn itself, in case a signal handler has stalled the
reader.
"""
EXIT_PATIENCE_US = 2_000_000
"""How long an exiting process waits for a link that puts elements back."""

_spare_bells = weakref.WeakValueDictionary[int, SpareBells]()  # by process id


class _ForkedError(RuntimeError):
    """Ends a wait that was inherited through a fork. Unlike threads, greenlets survive a fork."""


class _SelectPoll(dict[int, int]):
    """Stands in for `select.poll`, which eventlet removes."""

    register = dict.__setitem__

    def poll(self, milliseconds: float) -> list[tuple[int, int]]:
        congested = [each for each, events in self.items() if events & select.POLLOUT]
        readable, writable, _ = select.select(list(self), congested, [], milliseconds / 1000)
        # eventlet wakes a greenlet once for each ready socket, even if it is in its next wait by
        # then. So absorb the other wakeups of this call, and ignore those of an earlier call.
        while any(select.select([], [], [], 0)):
            pass
        return [(each, self[each]) for each in {*readable, *writable} if each in self]


class BlockingDriver[CoreT: Core](SocketDriver[CoreT]):
    """A thread-safe driver whose calls block until they have an outcome."""

    def _start(self) -> None:
        super()._start()
        self.lock = threading.RLock()
        """The lock that is held during a turn."""
        self.max_sleep_us = MAX_SLEEP_US
        """How long the reader sleeps at most. Raise it only if no other thread ever waits."""
        self._threads: set[int] = set()  # the threads that are waiting in the driver
        self._reader: int | None = None
        # The waiting threads other than the reader. Each is blocked on its own lock.
        self._sleepers: dict[int, threading.Lock] = {}
        self._conditions: dict[int, Callable[[], object]] = {}  # for sleepers without a call
        self._poll: Any = None  # None after a change of the sockets
        self._polled: dict[int, int] = {}  # the connections' numbers, by file descriptor
        self._bell: Doorbell | None = None  # interrupts the reader's poll; None between calls
        self._polled_bell: Doorbell | None = None  # the bell in `_poll`, usually also the next one
        self._spares = _spare_bells.setdefault(os.getpid(), SpareBells())
        self._discarded: list[BlockingConnection] = []  # closed once no thread polls them
        self._has_background_thread = False

    def execute[Result](self, operation: Operation[Result], timeout: float | None) -> Result:
        """Returns the result of a Clerk's operation, or raises its error."""
        deadline = None if timeout is None else deadline_after(timeout, monotonic_us())
        call = DriverCall(operation, deadline)
        try:
            result: Result | ClerkError = self.complete(call)
        except BaseException:
            self.abandon(call)
            raise
        if isinstance(result, ClerkError):
            raise result
        return result

    def complete(self, call: DriverCall) -> Any:
        """Submits a call, and returns its result. After an exception, `abandon` the call."""
        if os.getpid() != self._process:
            self._enter_process()
        self._wait(call, NEVER)
        return self._complete_nested(call) if call.outcome is None else call.outcome.result

    def wait_until(self, condition: Callable[[], object], deadline: int | None = None) -> None:
        """Runs the core until the condition holds after a turn, or until the deadline.

        It returns at once if this thread is inside the driver already.
        """
        self._enter_process()
        self._wait(condition, NEVER if deadline is None else deadline)

    def post_to_reader(self, action: Callable[[CoreT, int], object]) -> None:
        """Like `post`, but neither locks nor runs a turn. A thread must be running the driver."""
        self._posted.append(action)
        self._ring()

    def wait_until_sent(self) -> None:
        self.wait_until(lambda: not self._congested)

    def wait_until_put_back(self, deadline: int | None) -> None:
        self.wait_until(lambda: not self._core.is_putting_back, deadline)

    def close(self) -> None:
        """Waits for other threads' calls to finish, then closes the core permanently."""
        self._enter_process()
        calls = list(self._calls.items())
        self.wait_until(lambda: all(self._calls.get(ticket) is not call for ticket, call in calls))
        self._close_core()

    def _complete_nested(self, call: DriverCall) -> Any:
        with contextlib.closing(BlockingDriver(self._new_core, self._dialer, self._cluster)) as own:
            own_call = DriverCall(call.request, call.deadline)
            try:
                return own.complete(own_call)
            except BaseException:
                own.abandon(own_call)
                raise

    # ------------------------------------------------------------------ waiting

    def _wait(self, goal: DriverCall | Callable[[], object], deadline: int) -> None:
        """Submits a call and waits for its outcome, or waits for a condition.

        Returns immediately if this thread cannot wait, for example in a nested call.
        """
        me = threading.get_ident()
        if self._threads and (me in self._threads or sys.is_finalizing()):
            return  # at exit, other threads stop wherever they are
        try:
            self._threads.add(me)
            self._take_turns(me, goal, deadline)
            self._leave(me)
        except BaseException:  # such as Ctrl-C
            self.release_lock()
            self._leave(me)
            raise

    def release_lock(self) -> None:
        """In Python 3.14, Ctrl-C right after `with` has acquired a lock leaves it acquired."""
        with contextlib.suppress(RuntimeError):  # this thread does not hold it
            while not self._stage:
                self.lock.release()

    def _take_turns(self, me: int, goal: Any, deadline: int) -> None:  # noqa: C901, PLR0912 - each call runs it
        is_unsent = is_call = type(goal) is DriverCall
        ready: list[int] = []
        while True:
            with self.lock:
                if self._stage:
                    return
                if is_unsent:
                    is_unsent = False
                    self._posted.append(goal)
                    if self._reader is None and goal.request.is_write and self._may_have_input():
                        # Read first: a write sent on a closed connection would be in doubt.
                        ready += self._connections
                elif self._reader == me:
                    self._reader = None
                now = self._take_turn(ready)
                if (goal.outcome if is_call else goal()) or now >= deadline:
                    return
                if is_reader := self._reader is None:
                    self._reader, self._wake_at = me, self._deadline() or NEVER
                    wait_us = min(deadline, now + self.max_sleep_us, self._wake_at) - now
                    bell = self._bell = self._bell or self._spares.take()
                    is_polled = bell is not None and bell is self._polled_bell
                    blocker = (is_polled and self._poll) or self._new_poll()
                else:
                    wait_us, blocker = min(deadline - now, MAX_SLEEP_US), self._new_gate(me, goal)
            if self._cluster.outages.notices:
                log_outages(self._cluster.outages)
            ready, events = [], []
            if is_reader:
                events = blocker.poll(0 if self._posted or wait_us < 0 else wait_us / 1000)
            elif not blocker.acquire(timeout=wait_us / 1e6):
                ready += self._connections
            # A greenlet outlives a fork.
            if self._process != os.getpid() or me not in self._threads:
                raise _ForkedError("this call belongs to the parent process")
            for descriptor, _ in events:
                if descriptor in self._polled:
                    ready.append(self._polled[descriptor])
                elif self._bell is not None:
                    self._bell.clear()
            if is_call and goal.outcome is not None:
                return

    def _may_have_input(self) -> bool:
        """Whether a socket may be readable. This is cheaper than a read that finds nothing.

        Always True under gevent, whose `poll` would switch greenlets.
        """
        return type(self._poll).__module__ != "select" or bool(self._poll.poll(0))

    def _new_gate(self, me: int, goal: DriverCall | Callable[[], object]) -> threading.Lock:
        """Returns a lock that is released when the goal is reached, or a reader is needed."""
        gate = threading.Lock()
        gate.acquire()
        self._sleepers[me] = gate
        if isinstance(goal, DriverCall):
            goal.on_result = lambda _: self._wake_sleeper(me)
        else:
            self._conditions[me] = goal
        return gate

    def _new_poll(self) -> Any:
        # Avoid epoll, because a forked child would share its registrations.
        poll = self._poll = getattr(select, "poll", _SelectPoll)()
        try:
            connections = list(self._connections.items())
            self._polled = {each.fileno(): number for number, each in connections}
            for descriptor, number in self._polled.items():
                room = select.POLLOUT if number in self._congested else 0
                poll.register(descriptor, select.POLLIN | room)
            self._bell = self._polled_bell = self._bell or Doorbell(is_shared=True)
            poll.register(self._bell.socket.fileno(), select.POLLIN)
            if type(poll).__module__ != "select":
                self._polled_bell = None  # gevent's object would crash if another thread reused it
        except BaseException as error:
            self._poll = None
            # Tolerate only system errors, such as too many open files.
            if not isinstance(error, OSError) or error.errno is None:
                raise
        return poll

    def _wake_sleeper(self, thread: int) -> None:
        if (gate := self._sleepers.pop(thread, None)) is not None:
            gate.release()

    def _leave(self, me: int) -> None:
        with self.lock:
            if self._reader == me:
                self._reader = None
            if self._sleepers or self._conditions:
                self._sleepers.pop(me, None)
                self._conditions.pop(me, None)
                if self._reader is None and self._sleepers:
                    self._wake_sleeper(next(iter(self._sleepers)))
            self._threads.discard(me)
            if not self._threads:
                self._rest()
        if self._cluster.outages.notices:
            log_outages(self._cluster.outages)

    def _rest(self) -> None:
        """Frees the resources for waiting, and starts a thread for any pending put-backs."""
        while self._discarded:
            self._discarded.pop().abort()
        bell, self._bell = self._bell, None
        if bell is not None:
            self._spares.add(bell)
        if not self._connections and (bell := self._spares.take()) is not None:
            bell.close()  # none stays open after the last client is closed
        if self._core.is_putting_back and not self._has_background_thread:
            self._has_background_thread = _start_thread(self._put_back)
            atexit.register(self._put_back_at_exit)

    def _put_back(self) -> None:
        try:
            self.wait_until_put_back(None)
        except _ForkedError:
            return
        with self.lock:
            atexit.unregister(self._put_back_at_exit)
            self._has_background_thread = False
            if not self._threads:
                self._rest()

    def _put_back_at_exit(self) -> None:
        self._has_background_thread = True
        self.wait_until_put_back(monotonic_us() + EXIT_PATIENCE_US)
        if self._core.is_putting_back:
            self._cluster.outages.note_lost_element("the process is exiting")
            log_outages(self._cluster.outages)

    # ------------------------------------------------------------------ turns

    def _post(self, posted: DriverCall | Callable[[Any, int], object]) -> None:
        self._enter_process()
        if sys.is_finalizing() and (self._threads or self._stage):
            return  # a thread may have stopped while holding the lock
        try:
            with self.lock:
                self._posted.append(posted)
                if not self._stage:  # otherwise this thread's current turn will run it
                    self._take_turn(())
                    self._ring()
                    if not self._threads:
                        self._rest()
        except BaseException:
            self.release_lock()
            raise

    def _take_turn(self, ready: Iterable[int]) -> int:
        if self._reader is None:
            now = self._turn(ready)
            while self._discarded:
                self._discarded.pop().abort()
        else:
            wake_at, calls = self._wake_at, len(self._calls) + len(self._posted)
            now = self._turn(ready)
            has_news = ready or self._wake_at != wake_at or len(self._calls) != calls
            if has_news or self._poll is None or (self._deadline() or NEVER) < wake_at:
                self._ring()
        if self._conditions:
            for thread, is_done in list(self._conditions.items()):
                if is_done():
                    self._wake_sleeper(thread)
        return now

    def _ring(self) -> None:
        if self._threads and (bell := self._bell) is not None:
            bell.ring()

    def _dial(self, to: Connect) -> None:
        attempt = self._attempts[to.number] = DialingThread()

        def dial() -> None:
            attempt.start()
            result: Dialed | Exception
            try:
                result = self._dialer.dial_blocking(to.server)
            except Exception as error:  # noqa: BLE001 - the core reports it
                result = error
            self._post(partial(self._dialed, to.number, attempt, result))

        if not _start_thread(dial):
            dial()

    def _watch(self, _number: int, _connection: BlockingConnection) -> None:
        self._poll = None

    def _discard(self, connection: BlockingConnection) -> None:
        self._poll = None
        self._discarded.append(connection)


def start_daemon(name: str, function: Callable[[], None]) -> threading.Thread:
    """Starts a thread that waits in a driver. Under gevent, its copy in a forked child stops."""
    process = os.getpid()

    def run() -> None:
        with contextlib.suppress(_ForkedError):
            function()
        # After a fork, `threading` has forgotten this thread, and would fail if it returned.
        if process != os.getpid():
            threading.Event().wait()

    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    return thread


def _start_thread(function: Callable[[], None]) -> bool:
    """Starts a thread; returns False if there are too many, or the interpreter is exiting.

    This uses `_thread`, because `Thread.start` would wait in Python code that Ctrl-C can interrupt.
    Such a thread also does not keep the process from exiting.
    """
    if sys.is_finalizing():
        return False
    try:
        _thread.start_new_thread(function, ())
    except RuntimeError:
        return False
    return True


BlockingCaller = RedisCaller[BlockingDriver[CommandLink]]


def run_call(caller: BlockingCaller, plan: RequestPlan[list[Any]]) -> list[Any]:
    """Returns the replies of a `ClientState.call`, or raises its error."""
    try:
        return caller.run(plan, BlockingDriver.complete)
    except ClerkError:
        caller.leave()
        raise
    except BaseException:
        leave_call(caller)
        raise


def leave_call(caller: BlockingCaller) -> None:
    """Abandons a call, and waits a limited time for a blocking pop's element to be put back.

    The wait is needed because the process may be about to exit.
    """
    deadline = monotonic_us() + CANCELLED_TIMEOUT_US
    for link in caller.leave():
        link.wait_until_put_back(deadline)


def run_plan[Result](plan: Plan[Result], execute: Callable[[Operation[Any]], object]) -> Result:
    try:
        operation = next(plan)
        while True:
            try:
                found = execute(operation)
            except ClerkError as error:
                operation = plan.throw(error)
            else:
                operation = plan.send(found)
    except StopIteration as end:
        result: Result = end.value
        return result
    finally:
        plan.close()
