"""Shared code for the `--coordination` clients: a Clerk in a process that pauses and crashes.

`SimulatedClerk` replaces `client.clerk`. It passes the same operations to the same cores, but the
application code is a generator (`Program`) instead of a thread or task. An error that the injected
faults cannot explain fails the run.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator
from functools import partial
from typing import Any

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import integer
from quorate.client.core.clerk.transactions import TransactionRun
from quorate.client.core.clerk.waiting import result_of
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.errors import (
    ClerkError,
    CommandError,
    LockLostError,
    LockTimeoutError,
    NotExecutedError,
    OutcomeUnknownError,
    OutOfMemoryError,
    PositionTooOldError,
    ReplyLostError,
    SessionExpiredError,
    TooManySessionsError,
    UnavailableError,
    error_of,
)
from quorate.client.core.pipelines.subscriber import SubscriberCore, SubscriberRequest
from quorate.protocol.replies import ErrorReply
from quorate.simulator.checks.history import NumberedWrite
from quorate.simulator.client_drivers import OnResult, SimulatedClientLinks, SimulatedDriver
from quorate.simulator.machines.process import ClientProcess
from quorate.simulator.machines.scheduler import ServerClock
from quorate.simulator.settings import draw_client_settings
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Workload

Wait = Callable[[Callable[[object], None]], None]
"""A function that starts a wait. It receives a callback that resumes the program with a result."""
type Program[Result] = Generator[Operation[Any] | int | Wait, Any, Result]
"""Simulated application code, written as a generator.

It yields an operation and receives the result or error. It may also yield the maximum length of a
random pause, or a `Wait`.
"""

PAUSE_US = 100_000
"""The longest usual pause between two calls of a client."""

_CAUSED_BY_FAULTS = frozenset(
    {
        LockLostError,
        LockTimeoutError,
        NotExecutedError,
        OutcomeUnknownError,
        OutOfMemoryError,
        ReplyLostError,
        SessionExpiredError,
        TooManySessionsError,
        UnavailableError,
    }
)


class CoordinationRun(Workload):
    """The part of `CoordinationWorkload` that its clients use."""

    name = "coordination"

    def record(self, write: NumberedWrite, program: Program[object]) -> Program[ClerkError | None]:
        """Runs the calls of a write, and records its outcome. Returns its error, if any."""
        try:
            yield from program
        except ClerkError as error:
            self.check_error(error)
            write.is_refused = isinstance(error, NotExecutedError | LockLostError)
            return error
        write.ended = self.now
        return None

    def attempt(self, program: Program[Any]) -> Program[bool]:
        """Runs a program; returns False if a fault stops it. Re-raises `PositionTooOldError`."""
        try:
            yield from program
        except PositionTooOldError:
            raise
        except ClerkError as error:
            self.check_error(error)
            return False
        return True

    def check_error(self, error: Exception) -> None:
        """Raises `HistoryError` for an error that no fault explains."""
        is_too_early = self.may_lack_commands and isinstance(error, CommandError)
        if type(error) not in _CAUSED_BY_FAULTS and not is_too_early:
            raise HistoryError(f"a call has ended with {error!r}") from error


def call[Result](operation: Operation[Result]) -> Program[Result]:
    result: Result = yield operation
    return result


def numbers_in(reply: object) -> list[int]:
    assert isinstance(reply, list), reply
    return [int(each) for each in reply]


# ---------------------------------------------------------------------- as `Clerk.transaction`


def push_number(transaction: TransactionRun, key: bytes, number: int) -> None:
    transaction.change(Operation((b"RPUSH", key, b"%d" % number), True, integer, (key,), b"list"))


def commit(transaction: TransactionRun) -> Program[bool]:
    """Commits the transaction; returns False after a conflict."""
    operation = transaction.commit()
    return operation is None or (yield from call(operation))


# ---------------------------------------------------------------------- processes

_CLOCK_RATES = (905, 905, 1000, 1095)
"""Client clock rates in permille. With node drift, the extremes nearly use up a lease's margin."""
_LATEST_START_US = 1_000_000_000
_TIMEOUTS_US = (300_000, 2_000_000, 10_000_000)
"""The possible call timeouts. Each Clerk picks one."""
_FAULT_INTERVALS_US = (1_000_000, 3_000_000, 10_000_000)
"""The longest time between two pauses or crashes of a process; each client draws one."""
_LONGEST_PAUSES_US = (100_000, 1_000_000)
_CRASHES = 0.3
"""The fraction of a process's faults that are crashes."""


class SimulatedClerk:
    """Executes operations and programs."""

    def __init__(self, run: CoordinationRun) -> None:
        rng, servers = run.rng, tuple(run.cluster.addresses)
        start, rate = rng.randrange(_LATEST_START_US), rng.choice(_CLOCK_RATES)
        clock = ServerClock(run.scheduler, start=start, rate_permille=rate)
        self.process = process = ClientProcess(run.scheduler, clock, run.place_client())
        """The Clerk's process, which provides the clock for the cores."""
        self._rng = rng
        settings = draw_client_settings(rng, run.options).clerk
        self._timeout_us = rng.choice(_TIMEOUTS_US)
        route = Route(KnownCluster(servers), ClusterPin(), settings)
        core = ClerkCore(route._replace(follows_leader=True), rng)
        self._driver = SimulatedDriver(core, dial=process.dial, timers=process)
        self._links = SimulatedClientLinks(route, dial=process.dial, timers=process, rng=rng)

    def end_mishaps(self) -> None:
        """Loses no more replies, and delays no more requests."""
        self._links.mishaps = 0.0

    def run(self, program: Program[Any], on_end: Callable[[], None] = lambda: None) -> None:
        self._resume(program, on_end, None)

    def _resume(self, program: Program[Any], on_end: Callable[[], None], result: object) -> None:
        try:
            step = program.throw(result) if isinstance(result, ClerkError) else program.send(result)
        except StopIteration:
            on_end()
            return
        resume = partial(self._resume, program, on_end)
        if isinstance(step, int):
            self.process.after(self._rng.randrange(1, step), partial(resume, None))
        elif not isinstance(step, Operation):
            step(resume)
        elif step.waits:
            self._wait(step, resume)
        else:
            self.call(step, self.process.now + self._timeout_us, resume)

    def call(self, operation: Operation[Any], deadline: int, on_result: OnResult) -> None:
        """Starts a non-blocking operation."""
        self._driver.call(operation, deadline, on_result)

    def _wait(self, operation: Operation[Any], on_result: OnResult) -> None:
        def end(result: list[Any] | Exception) -> None:
            caller.leave()
            reply = result if isinstance(result, Exception) else result[0]
            on_result(_error_in(reply) or result_of(operation, reply))

        caller = self._links.new_caller(self._timeout_us)
        caller.start([list(operation.arguments)], self.process.now, end)

    def subscribe(self, channel: bytes, receive: Callable[[object], None]) -> None:
        """Passes on what `SubscriberCore.take` returns. A `ClerkError` ends the subscription."""
        driver = self._links.new_subscriber()
        request = SubscriberRequest.of([b"SUBSCRIBE", channel])

        def read() -> None:
            while driver.core.has_unread or request.failure is not None:
                item = request.failure or driver.core.take()
                if (error := _error_in(item)) is not None:
                    driver.on_turn = lambda: None
                    driver.post(SubscriberCore.close)
                    receive(error)
                    return
                receive(item)

        driver.on_turn = read
        driver.post(lambda core, now: core.submit(request, now))


def _error_in(reply: object) -> ClerkError | None:
    if isinstance(reply, ClerkError):
        return reply
    if isinstance(reply, Exception):
        raise reply
    return error_of(reply) if isinstance(reply, ErrorReply) else None


class CrashingClient(ABC):
    """A client whose process is paused, killed and started again, until `stop`."""

    def __init__(self, name: str, run: CoordinationRun) -> None:
        self.name = name
        self._run = run
        self._clerk: SimulatedClerk | None = None
        self._fault_interval_us = run.rng.choice(_FAULT_INTERVALS_US)
        self._running_programs = 0
        self._stopped = False

    @property
    def is_idle(self) -> bool:
        return not self._running_programs

    def start(self) -> None:
        self._clerk = clerk = SimulatedClerk(self._run)
        programs = self._programs(clerk)
        self._running_programs = len(programs)
        for program in programs:
            clerk.run(program, self._count_end)
        self._schedule_fault()

    def stop(self) -> None:
        self._stopped = True
        if self._clerk is not None:
            self._clerk.end_mishaps()

    def break_connection(self) -> None:
        if self._clerk is not None:
            self._clerk.process.break_connections()

    def kill(self) -> None:
        if self._clerk is not None:
            self._clerk.process.kill()

    @abstractmethod
    def _programs(self, clerk: SimulatedClerk) -> list[Program[None]]:
        """Returns the programs that a new process runs concurrently."""

    def _count_end(self) -> None:
        self._running_programs -= 1

    def _schedule_fault(self) -> None:
        self._run.scheduler.after(self._run.rng.randrange(self._fault_interval_us), self._fail)

    def _fail(self) -> None:
        rng = self._run.rng
        if self._stopped or self._clerk is None:
            return
        if rng.random() < _CRASHES:
            self._run.counts["clients killed"] += 1
            self.kill()
            self.start()
        else:
            self._run.counts["clients paused"] += 1
            self._clerk.process.pause(rng.randrange(rng.choice(_LONGEST_PAUSES_US)))
            self._schedule_fault()


class WatchingClient(CrashingClient):
    """A client that keeps running after `stop`, until it is killed."""

    progress = 0
    """The last position or token that it has seen."""

    @property
    def is_idle(self) -> bool:
        return True
