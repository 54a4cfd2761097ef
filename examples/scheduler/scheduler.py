"""A job scheduler: jobs wait until due, workers lease them, and failed attempts are retried.

WAITING -> READY -> RUNNING -> DONE
   ^                   |
   +-------------------+-----> FAILED, after the last attempt
"""

from dataclasses import dataclass
from enum import Enum

from quorate import Replicated, command, query

LEASE_S = 3
MAX_ATTEMPTS = 3
KEEP_S = 24 * 3600


class LeaseLostError(Exception):
    """The attempt has ended, and another worker may now hold the job."""


class Status(Enum):
    WAITING = "waiting"
    READY = "ready"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


@dataclass
class Job:
    task: str
    status: Status = Status.WAITING
    attempt: int = 0
    lease_timer: int = 0
    result: str = ""


@dataclass(frozen=True)
class Lease:
    name: str
    task: str
    attempt: int


class Scheduler(Replicated):
    jobs: dict[str, Job] = {}
    ready: list[str] = []  # job names, oldest first

    # For producers.

    @command
    def submit(self, name: str, task: str, delay_s: float = 0) -> None:
        """Adds a job unless one with this name exists, so the call is safe to retry."""
        if name not in self.jobs:
            self.context.schedule(delay_s, Scheduler.make_ready, name)  # may reject the delay
            self.jobs[name] = Job(task)

    @query
    def ended(self, name: str) -> Job | None:
        job = self.jobs[name]
        return job if job.status in (Status.DONE, Status.FAILED) else None

    # For workers.

    @query
    def has_work(self) -> bool:
        return bool(self.ready)

    @command
    def claim(self) -> Lease | None:
        """Leases the oldest ready job, if any. Another worker may claim it after `has_work`."""
        if not self.ready:
            return None
        name = self.ready.pop(0)
        job = self.jobs[name]
        job.status = Status.RUNNING
        job.attempt += 1
        lease = Lease(name, job.task, job.attempt)
        job.lease_timer = self.context.schedule(LEASE_S, Scheduler.fail, lease, "lease expired")
        return lease

    @command
    def renew(self, lease: Lease) -> None:
        job = self._stop_timer(lease)
        job.lease_timer = self.context.schedule(LEASE_S, Scheduler.fail, lease, "lease expired")

    @command
    def finish(self, lease: Lease, result: str) -> None:
        job = self._stop_timer(lease)
        job.status, job.result = Status.DONE, result
        self.context.schedule(KEEP_S, Scheduler.forget, lease.name)

    @command
    def fail(self, lease: Lease, error: str) -> None:
        job = self._stop_timer(lease)
        job.result = error
        if job.attempt < MAX_ATTEMPTS:
            job.status = Status.WAITING
            backoff_s = self.context.random.uniform(0, 2**job.attempt)
            self.context.schedule(backoff_s, Scheduler.make_ready, lease.name)
        else:
            job.status = Status.FAILED
            self.context.schedule(KEEP_S, Scheduler.forget, lease.name)

    def _stop_timer(self, lease: Lease) -> Job:
        """Returns the job of a valid lease, and cancels the lease's expiry."""
        job = self.jobs.get(lease.name)
        if job is None or job.status is not Status.RUNNING or job.attempt != lease.attempt:
            raise LeaseLostError(lease.name)
        self.context.cancel(job.lease_timer)
        return job

    # For timers.

    @command
    def make_ready(self, name: str) -> None:
        self.jobs[name].status = Status.READY
        self.ready.append(name)

    @command
    def forget(self, name: str) -> None:
        del self.jobs[name]
