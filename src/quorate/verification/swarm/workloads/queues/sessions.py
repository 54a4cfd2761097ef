"""Tests blocking calls on the client core of `quorate.Redis` and the Clerks.

These clients retry after every node failure. So an outcome is unknown only if the session has lost
the reply, and the application is then told so.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.errors import (
    NotExecutedError,
    OutcomeUnknownError,
    ReplyLostError,
    SessionExpiredError,
)
from quorate.client.core.pipelines.requests import CANCELLED_TIMEOUT_US
from quorate.protocol.replies import ErrorReply
from quorate.simulator.checks.history import NEVER
from quorate.simulator.client_drivers import (
    LinkedClient,
    SimulatedClientLinks,
    SimulatedDriver,
    draw_route,
)
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.queues.base import (
    PAUSE_US,
    DrawnCall,
    QueueRun,
    error_code,
)
from quorate.verification.swarm.workloads.queues.jobs import (
    SESSION_QUEUE,
    JobQueue,
    JobQueues,
    RecordedPop,
)
from quorate.verification.swarm.workloads.queues.streams import CREATE_GROUP, Streams

_CANCELLATIONS = (0.0, 0.3)
"""The fraction of pops that are cancelled if they are slow. Each client picks one of these."""
_CANCELLED_WITHIN_US = (5_000, 50_000, 500_000)
_POLL_US = 5_000
_NOT_EXECUTED = ErrorReply("NOTEXECUTED")
_UNKNOWN = ErrorReply("UNKNOWN")


class SessionClient(LinkedClient):
    """One connection of a pool, with one call at a time.

    Args:
        cluster: shared with the other connections of the process.
    """

    def __init__(
        self, run: QueueRun, cluster: KnownCluster, draw_call: Callable[[], DrawnCall]
    ) -> None:
        self._run = run
        self._draw_call = draw_call
        route = draw_route(cluster, run.rng)
        super().__init__(
            SimulatedClientLinks(route, dial=run.place_client(), timers=run.scheduler, rng=run.rng)
        )
        self._caller = self._links.new_caller(None)
        self._call: DrawnCall | None = None
        self._is_cancelled = False

    @property
    def is_idle(self) -> bool:
        return self._call is None and not self._links.late

    def start(self) -> None:
        if not self._stopped:
            self._call, self._is_cancelled = self._draw_call(), False
            self._caller.start([self._call.line.encode().split(b" ")], self._run.now, self._ended)

    def _ended(self, result: list[Any] | Exception) -> None:
        if isinstance(result, Exception):
            self._caller.leave()
            self._end(self._reply_for(result))
        else:
            self._end(result[0])

    def _reply_for(self, error: Exception) -> ErrorReply:
        if isinstance(error, NotExecutedError):
            return _NOT_EXECUTED
        assert self._call is not None
        is_retried = not self._call.line.startswith("CONFIG SET")  # it runs outside the session
        expected = SessionExpiredError | ReplyLostError if is_retried else OutcomeUnknownError
        if not isinstance(error, expected):
            raise HistoryError(f"{self._call.line} in a session has ended with {error!r}")
        self._run.counts["unknown outcomes in sessions"] += 1
        return _UNKNOWN

    def _end(self, reply: object) -> None:
        assert self._call is not None
        call, self._call = self._call, None
        call.end(reply)
        self._run.scheduler.after(self._run.rng.randrange(1, PAUSE_US), self.start)


class SessionWorker(SessionClient):
    """Waits for jobs and for entries of the stream, and cancels some of its pops."""

    def __init__(
        self, name: str, run: QueueRun, cluster: KnownCluster, jobs: JobQueues, streams: Streams
    ) -> None:
        super().__init__(run, cluster, self._draw_wait)
        self.sleeps_on: JobQueue | None = None
        """The queue on which the worker is blocked without a timeout, if any."""
        self._name = name
        self._outages = cluster.outages
        self._jobs = jobs
        self._streams = streams
        self._cancellations = run.rng.choice(_CANCELLATIONS)
        self._has_group = False
        self._pop: RecordedPop | None = None
        streams.history.exact_consumers.add(name)

    @property
    def is_idle(self) -> bool:
        return super().is_idle or (self.sleeps_on is not None and not self._links.late)

    def cancel(self) -> None:
        """Cancels the present call if it is a pop, as the drivers do."""
        if self._pop is None or self._call is None or self._is_cancelled:
            return
        self._is_cancelled = self._pop.is_abandoned = True
        self.sleeps_on = None
        losses = self._outages.lost_elements
        if links := self._caller.leave():
            self._run.counts["pops cancelled in flight"] += 1
        self._await_put_back(links, losses, self._run.now)

    def _await_put_back(self, links: list[SimulatedDriver[Any]], losses: int, since: int) -> None:
        """Waits until a cancelled pop has put its job back.

        The job may be missing only if a loss was reported, or if the cluster has no room for it.
        """
        is_done = all(link.is_idle for link in links)
        if is_done and self._outages.lost_elements == losses:
            self._end(_NOT_EXECUTED)
        elif is_done or (self._stopped and self._run.now - since > CANCELLED_TIMEOUT_US):
            self._run.counts["unknown outcomes in sessions"] += 1
            self._end(_UNKNOWN)
        else:
            self._run.scheduler.after(_POLL_US, partial(self._await_put_back, links, losses, since))

    def _draw_wait(self) -> DrawnCall:
        rng = self._run.rng
        queue = rng.choice((SESSION_QUEUE, SESSION_QUEUE, *self._jobs.plain_queues, None, None))
        if queue is None and not self._has_group:
            return DrawnCall(CREATE_GROUP, self._end_creation)
        if queue is None:
            return DrawnCall(self._streams.draw_group_read(self._name), self._end_group_read)
        pop, timeout = self._jobs.begin_pop(queue)
        self._pop, self.sleeps_on = pop, queue if timeout == "0" else None
        if rng.random() < self._cancellations:
            delay_us = rng.randrange(1, rng.choice(_CANCELLED_WITHIN_US))
            self._run.scheduler.after(delay_us, partial(self._cancel_pop, pop))
        return DrawnCall(f"{queue.pop} {timeout}", partial(self._end_pop, queue, pop))

    def _cancel_pop(self, pop: RecordedPop) -> None:
        if pop is self._pop:
            self.cancel()

    def _end_pop(self, queue: JobQueue, pop: RecordedPop, reply: object) -> None:
        self._pop = self.sleeps_on = None
        pop.ended = self._run.now
        if not self._run.has_failed(reply):
            pop.job = queue.job_in(reply)
            self._run.counts["jobs popped in sessions"] += reply is not None
        elif not self._run.is_refusal(reply):
            pop.may_lose = pop.is_abandoned = True
            pop.ended = NEVER

    def _end_creation(self, reply: object) -> None:
        self._has_group = self._streams.has_group(reply)

    def _end_group_read(self, reply: object) -> None:
        self._streams.end_group_read(self._name, reply)
        if error_code(reply) and not self._run.is_refusal(reply):
            self._streams.history.exact_consumers.discard(self._name)
