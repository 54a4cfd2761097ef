"""Recognizes the jobs that a library writes again after an `UNKNOWN` error.

Some libraries resend a job after any error. The first write may still be executed, so the proxy
answers the resend with `UNKNOWN` too, without sending it to the cluster.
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

_Job = tuple[int, bytes, bytes]
"""The database, the key and the job's id."""


class ExpectedResends:
    """The jobs whose write has got `UNKNOWN`, and how many resends of each may still come."""

    def __init__(self, host: ProxyHost, links: ProxyLinks, jobs: JobLibraries) -> None:
        self._jobs = jobs
        self._host = host
        self._links = links
        self._counts: dict[_Job, int] = {}

    def note_unknown_outcome(self, profile: Profile, command: Words) -> None:
        if (resent := self._jobs.resent_job(command)) is None:
            return
        job = profile.database, command[1], resent.id
        self._counts[job] = resent.resends
        request = LinkRequest([[b"PING"]], Repeat.FREELY, profile)
        call = DriverCall(request, None, partial(self._forget_later, job))
        self._links.for_data.get(profile).submit(call)

    def take(self, profile: Profile, command: Words) -> bool:
        """Returns whether a write is an expected resend."""
        if not self._counts or (resent := self._jobs.resent_job(command)) is None:
            return False
        job = profile.database, command[1], resent.id
        if (count := self._counts.pop(job, 0)) > 1:
            self._counts[job] = count - 1
        return count > 0

    def _forget_later(self, job: _Job, _result: object) -> None:
        self._host.call_later(RESEND_WAIT_US, partial(self._forget, job))

    def _forget(self, job: _Job) -> None:
        self._counts.pop(job, None)
