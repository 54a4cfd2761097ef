"""Recognizes the jobs that a library writes again after an `UNKNOWN` error.

Some libraries resend a job after any error. The first write may still be executed, so the proxy
answers the resend with `UNKNOWN` too, without sending it to the cluster. A request that contains
any other write is always sent.

The proxy cannot detect resends in general. A resent write has the same bytes as a new write, so
treating identical bytes as a resend would reject valid writes. A job is different, because it
contains a unique id.
"""

from functools import partial

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.requests import LinkRequest, Repeat, Words
from quorate.proxy.core.jobs.libraries import JobLibraries
from quorate.proxy.core.links import ProxyHost, ProxyLinks

RESEND_WAIT_US = 10_000_000
"""How long resends are expected after the cluster is available again.

A library resends immediately, but its new connection may have to wait until the outage ends.
"""

_TIDYING = frozenset({b"PEXPIRE", b"ZREMRANGEBYRANK", b"ZREMRANGEBYSCORE"})
_Job = tuple[int, bytes, bytes]
"""The database, the key and the job's id."""


class ExpectedResends:
    """The jobs whose write has got `UNKNOWN`, and how many resends of each may still come."""

    def __init__(self, host: ProxyHost, links: ProxyLinks, jobs: JobLibraries) -> None:
        self._jobs = jobs
        self._host = host
        self._links = links
        self._counts: dict[_Job, int] = {}

    def note_unknown_outcome(self, profile: Profile, commands: list[Words]) -> None:
        if not (jobs := self._jobs_in(profile, commands)):
            return
        self._counts.update(jobs)
        request = LinkRequest([[b"PING"]], Repeat.FREELY, profile)
        call = DriverCall(request, None, partial(self._forget_later, list(jobs)))
        self._links.for_data.get(profile).submit(call)

    def take(self, profile: Profile, commands: list[Words]) -> bool:
        """Returns whether these writes store nothing but expected resends."""
        if not self._counts:
            return False
        jobs = self._jobs_in(profile, commands)
        if not jobs or not all(job in self._counts for job in jobs):
            return False
        for job in jobs:
            if (count := self._counts.pop(job)) > 1:
                self._counts[job] = count - 1
        return True

    def _jobs_in(self, profile: Profile, commands: list[Words]) -> dict[_Job, int]:
        """Returns each job's number of resends, or nothing if the writes do anything else too."""
        jobs: dict[_Job, int] = {}
        key = b""
        for command in commands:
            if (resent := self._jobs.resent_job(command)) is not None:
                key = command[1]
                jobs[profile.database, key, resent.id] = resent.resends
            elif not (jobs and _tidies(command, key)):
                return {}
        return jobs

    def _forget_later(self, jobs: list[_Job], _result: object) -> None:
        self._host.call_later(RESEND_WAIT_US, partial(self._forget, jobs))

    def _forget(self, jobs: list[_Job]) -> None:
        for job in jobs:
            self._counts.pop(job, None)


def _tidies(command: Words, key: bytes) -> bool:
    """Whether a command only limits the size or lifetime of a queue, with all its priorities."""
    return len(command) > 1 and command[0].upper() in _TIDYING and command[1].startswith(key)
