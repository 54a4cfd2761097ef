"""Tests job queues with plain clients that block on a pop, and often disconnect before the reply.

Each job must be taken once, and in order. A job counts as taken when a node has written it to a
connection, even if that connection then breaks. Other jobs may be missing, but at most one for each
pop that could have lost a job (`RecordedPop.may_lose`). No worker may stay blocked while a job is
available.

A client cannot tell whether it or the node lost a job. So the simulator watches the node's end of
the connection. It sees the replies that the node writes, and whether the node had a write in flight
for this connection when its process died. A loss that the node reports also counts as explained.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import msgspec

from quorate.kv.reads import Query, read
from quorate.node.features.blocking.clients import BlockedClients
from quorate.protocol.replies import Reply, Shaped
from quorate.simulator.checks.history import NEVER, NumberedWrite
from quorate.simulator.machines.driver import MemoryDriver
from quorate.simulator.machines.network import ClientStream
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.queues.base import (
    PAUSE_US,
    RECONNECTS,
    DrawnCall,
    ListeningClient,
    QueueRun,
    error_code,
)
from quorate.wire.resp_client import ReceivedReply, ReplyParser

# ---------------------------------------------------------------------- the check


class RecordedPop(msgspec.Struct, eq=False):
    """One blocking call that takes at most one job."""

    begun: int
    ended: int = NEVER
    """When the pop was answered, or when the node had no work left for it."""
    job: int | None = None
    """The job in its reply."""
    is_abandoned: bool = False
    """Whether the pop may have taken a job and put it back."""
    may_lose: bool = False
    """Whether the pop may have taken a job and lost it."""


class _JobHistory:
    """The calls on one queue."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.pushes: dict[int, NumberedWrite] = {}
        """The pushes, by job number."""
        self.pops: list[RecordedPop] = []

    def check_popped(self, left: list[int]) -> int:
        """Checks a queue whose pops remove their jobs; returns how many jobs are missing.

        Args:
            left: the jobs that are still in the queue, the next one first.
        """
        taken = [pop for pop in self.pops if pop.job is not None]
        taken += [RecordedPop(NEVER + place, NEVER + place, job) for place, job in enumerate(left)]
        return self._check(taken, explained=sum(pop.may_lose for pop in self.pops))

    def check_moved(self, jobs: list[int]) -> None:
        """Checks a queue whose pops move their jobs to another list. No job may ever be lost.

        Args:
            jobs: the jobs in the target list, followed by those still in the queue.
        """
        answered = [pop.job for pop in self.pops if pop.job is not None]
        self._check_unique(answered)
        if absent := set(answered).difference(jobs):
            raise HistoryError(f"{self.key}: jobs {sorted(absent)} were moved, and are gone")
        self.pops.clear()
        self.check_popped(jobs)

    def _check(self, taken: list[RecordedPop], *, explained: int) -> int:
        pops = {pop.job: pop for pop in taken if pop.job is not None}
        self._check_unique([pop.job for pop in taken if pop.job is not None])
        for job in pops:
            if job not in self.pushes or self.pushes[job].is_refused:
                raise HistoryError(f"{self.key}: job {job} was never pushed")
        missing = [job for job, push in self.pushes.items() if push.ended < NEVER]
        missing = [job for job in missing if job not in pops]
        if len(missing) > explained:
            raise HistoryError(
                f"{self.key}: jobs {missing} are lost, and calls in flight explain {explained}"
            )
        self._check_order(pops)
        return len(missing)

    def _check_unique(self, jobs: list[int]) -> None:
        for job, times in Counter(jobs).items():
            if times > 1:
                raise HistoryError(f"{self.key}: job {job} was taken {times} times")

    def _check_order(self, pops: dict[int, RecordedPop]) -> None:
        """Checks that a job was overtaken only when an abandoned pop may have held it."""
        abandoned = [pop for pop in self.pops if pop.is_abandoned]
        for first, first_pop in pops.items():
            push = self.pushes[first]
            for second, pop in pops.items():
                is_overtaken = (
                    push.ended <= self.pushes[second].begun and pop.ended <= first_pop.begun
                )
                if is_overtaken and not any(
                    each.begun <= pop.ended and push.begun <= each.ended for each in abandoned
                ):
                    raise HistoryError(f"{self.key}: job {first} was overtaken by job {second}")


# ---------------------------------------------------------------------- the clients

_TIMEOUTS_S = ("0", "0", "0.001", "0.03", "0.3")
_LEAVES = (0.0, 0.2, 0.5)
"""The fraction of calls during which a worker disconnects. Each worker picks one of these."""
_LEAVES_WITHIN_US = (2_000, 20_000, 200_000)


class JobQueue(NamedTuple):
    """The commands on one queue."""

    key: str
    push: str
    """The push command, as a format string that takes the job."""
    pop: str
    """The blocking pop command, without its timeout argument."""
    read: str
    """The command that lists the jobs in pop order, or in reverse if `is_reversed`."""
    is_reversed: bool = False
    target: str = ""
    """The list to which a pop moves its job; empty if it removes the job."""

    def job_in(self, reply: Any) -> int | None:  # noqa: ANN401 - a reply
        """Returns the job in a successful reply to `pop`."""
        return None if reply is None else int(reply if self.target else reply[1])


_PLAIN_QUEUES = (
    JobQueue("head", "RPUSH head {0}", "BLPOP empty head", "LRANGE head 0 -1"),
    JobQueue("tail", "LPUSH tail {0}", "BRPOP tail", "LRANGE tail 0 -1", is_reversed=True),
    JobQueue("sorted", "ZADD sorted {0} {0}", "BZPOPMIN sorted", "ZRANGE sorted 0 -1"),
    JobQueue(
        "new", "RPUSH new {0}", "BLMOVE new taken LEFT RIGHT", "LRANGE new 0 -1", target="taken"
    ),
)
SESSION_QUEUE = JobQueue("once", "RPUSH once {0}", "BLPOP once", "LRANGE once 0 -1")
"""A queue that only session clients pop from, so a node crash never explains a missing job."""


class JobQueues:
    """The queues of one run. A run uses only some of the plain queues, so that workers compete."""

    def __init__(self, run: QueueRun) -> None:
        self.plain_queues = run.rng.sample(_PLAIN_QUEUES, run.rng.choice((1, 2, 2)))
        """The queues that all workers share."""
        self.queues = [*self.plain_queues, SESSION_QUEUE]
        self.watched: list[WatchedPop] = []
        """The plain calls for which a node may still take or put back a job."""
        self._run = run
        self._histories = {queue: _JobHistory(queue.key) for queue in self.queues}

    def draw_push(self, queue: JobQueue | None = None) -> DrawnCall:
        queue, push = queue or self._run.rng.choice(self.queues), self._run.begin_write()
        self._histories[queue].pushes[push.number] = push
        return DrawnCall(queue.push.format(push.number), partial(self._run.end_write, push))

    def begin_pop(self, queue: JobQueue) -> tuple[RecordedPop, str]:
        """Returns the record of a new call, and its timeout."""
        pop = RecordedPop(self._run.now)
        self._histories[queue].pops.append(pop)
        return pop, self._run.rng.choice(_TIMEOUTS_S)

    def after_event(self) -> None:
        self.watched = [each for each in self.watched if not each.settle()]

    def check(self, query: Callable[[Query], Reply]) -> None:
        """Checks all replies against the final state."""
        for watched in self.watched:  # only pops on removed nodes are left by now
            watched.abandon(may_lose=watched.is_in_flight)
        for queue, history in self._histories.items():
            left = jobs_in(queue, query)
            if queue.target:
                history.check_moved(_read_jobs(f"LRANGE {queue.target} 0 -1", query) + left)
            else:
                self._run.counts["jobs lost in flight"] += history.check_popped(left)


def jobs_in(queue: JobQueue, query: Callable[[Query], Reply]) -> list[int]:
    """Returns the jobs that wait in a queue, the next one first."""
    return _read_jobs(queue.read, query)[:: -1 if queue.is_reversed else 1]


def _read_jobs(line: str, query: Callable[[Query], Reply]) -> list[int]:
    reply = query(read(*line.encode().split()))
    jobs: Any = reply.items if isinstance(reply, Shaped) else reply
    return [int(job) for job in jobs]


class WatchedPop:
    """Watches one plain pop on its node, until the node answers it or has no work left for it."""

    def __init__(
        self,
        run: QueueRun,
        queue: JobQueue,
        pop: RecordedPop,
        server: SimulatedServer,
        stream: ClientStream,
    ) -> None:
        assert server.driver is not None
        self.server = server
        self._run = run
        self._queue = queue
        self._pop = pop
        self._driver: MemoryDriver = server.driver
        self._attempts = server.driver.node.parts.get(BlockedClients).attempts
        self._stream = stream
        self._connection = next((n for n, s in server.driver.sockets.items() if s is stream), None)
        self._parser = ReplyParser()
        self._reported_losses = self._attempts.statistics.failed_put_backs
        self._is_answered = False
        self._is_overdue = False  # answered with `UNKNOWN` while the attempt is still in flight
        self._was_in_flight = False  # after the last event
        stream.tap = self._read_reply

    def settle(self) -> bool:
        """Ends the record if the call can have no further effect; returns whether it has ended."""
        if self._is_answered:
            return True
        if self.server.driver is not self._driver:
            self.abandon(may_lose=self._was_in_flight or self.is_in_flight)
            return True
        self._was_in_flight = self.is_in_flight
        losses = self._attempts.statistics.failed_put_backs
        has_reported, self._reported_losses = losses > self._reported_losses, losses
        self._pop.may_lose |= has_reported and self._is_deserted
        if self._was_in_flight or not self._is_deserted:
            return False
        self.abandon(may_lose=False)
        return True

    def abandon(self, *, may_lose: bool) -> None:
        """Ends the record without a reply."""
        self._pop.ended, self._pop.is_abandoned = self._run.now, True
        self._pop.may_lose |= may_lose
        self._run.counts["pops abandoned"] += 1
        self._run.counts["pops that may lose a job"] += self._pop.may_lose

    @property
    def _is_deserted(self) -> bool:
        """Whether the node knows that no client waits for the job."""
        return self._is_overdue or self._connection not in self._driver.sockets

    @property
    def is_in_flight(self) -> bool:
        """Whether the node is taking a job for this connection, or putting one back."""
        return self._connection in self._attempts.connections

    def _read_reply(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            self._stream.tap = None
            if not self._run.has_failed(reply):
                self._pop.job = self._queue.job_in(reply)
                self._run.counts["jobs popped"] += reply is not None
            elif not self._run.is_refusal(reply):
                self._is_overdue = self.is_in_flight
                if self._is_overdue:
                    return
                self.abandon(may_lose=True)  # the node's session has lost the reply
            self._pop.ended, self._is_answered = self._run.now, True


class PlainWorker(ListeningClient):
    """Makes one blocking call after the other, on any server."""

    def __init__(self, run: QueueRun, jobs: JobQueues) -> None:
        super().__init__(run)
        self.sleeps_on: JobQueue | None = None
        """The queue on which the worker is blocked without a timeout, if any."""
        self._jobs = jobs
        self._leaves = run.rng.choice(_LEAVES)
        self._has_timeout = False

    @property
    def is_idle(self) -> bool:
        return not self._has_timeout

    def connected(self) -> None:
        self._later(self._pop, 2)

    def _pop(self) -> None:
        assert self._stream is not None
        run, server = self._run, self._run.cluster.server_at(self._address)
        if not server.is_up:
            return
        queue = run.rng.choice(self._jobs.plain_queues)
        pop, timeout = self._jobs.begin_pop(queue)
        self._jobs.watched.append(WatchedPop(run, queue, pop, server, self._stream))
        self._has_timeout = timeout != "0"
        self.sleeps_on = None if self._has_timeout else queue
        self._send(f"{queue.pop} {timeout}")
        if run.rng.random() < self._leaves:
            self._later(self.break_connection, run.rng.choice(_LEAVES_WITHIN_US))

    def _receive(self, reply: ReceivedReply) -> None:
        self._forget_connection()
        leaves = error_code(reply) or self._run.rng.random() < RECONNECTS
        self._later(self.break_connection if leaves else self._pop, 2 * PAUSE_US)

    def _forget_connection(self) -> None:
        self.sleeps_on, self._has_timeout = None, False
