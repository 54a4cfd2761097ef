"""Recognizes a resend of writes that may have been executed, so that it is not executed too.

A resend gets `UNKNOWN`, and is not sent to the cluster. It cannot be told from another client's new
write with the same bytes, but `UNKNOWN` is true for that bystander too. The first write's reply
would not be. Libraries resend for two reasons:

* **After their own timeout**, they disconnect and send the same pipeline again. Each such client
  causes at most one error. If a bystander gets it, the resend runs in place of its identical write.
* **After any error**, some job libraries store a job again. The bytes differ, but the job's id is
  the same. A request that contains any other write is always sent.
"""

from collections.abc import Callable
from functools import partial
from itertools import dropwhile, islice
from typing import Final

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.requests import LinkRequest, Repeat, Words
from quorate.client.core.pipelines.runs import Handling, handling_of
from quorate.protocol.client_libraries import ClientLibrary
from quorate.proxy.core.jobs.libraries import JobLibraries
from quorate.proxy.core.links.shared import ProxyHost, ProxyLinks

RESEND_WAIT_US = 10_000_000
"""How long resends are expected after the cluster is available again.

A library resends immediately, but its new connection may have to wait until the outage ends.
"""
MAX_PIPELINES: Final = 10_000
"""Further pipelines are not remembered."""
MAX_COMPARED_COMMANDS: Final = 64
_ONE_PIECE_BYTES: Final = 2048
"""Libraries may send a longer pipeline in pieces, so its end may not have arrived yet."""
_FRAMING_BYTES: Final = len(b"$1\r\n\r\n")
_END: Final = 0

_TIDYING = frozenset({b"PEXPIRE", b"ZREMRANGEBYRANK", b"ZREMRANGEBYSCORE"})
_Job = tuple[int, bytes, bytes]
"""The database, the key and the job's id."""


class FirstWrites:
    """A pipeline from its first write on, as far as it had arrived when it was looked at."""

    def __init__(self, profile: Profile, commands: list[Words], *, may_continue: bool) -> None:
        self.profile = profile
        self.commands = commands
        self._may_continue = may_continue

    def hashes(self) -> list[int]:
        """Returns a hash of each write, and then `_END` if no more can follow.

        Other commands are left out, because a transaction's run no longer has `MULTI` and `EXEC`.
        The case of a name is ignored, because queueing a command converts its name to upper case.
        """
        compared = from_first_write(self.commands)
        hashes = [hash((each[0].upper(), *each[1:])) for each in compared if not _is_no_write(each)]
        commands = self.commands[:MAX_COMPARED_COMMANDS]
        size = sum(len(word) + _FRAMING_BYTES for each in commands for word in each)
        is_long = len(commands) == MAX_COMPARED_COMMANDS or size >= _ONE_PIECE_BYTES
        return hashes if self._may_continue or is_long or not hashes else [*hashes, _END]


def from_first_write(commands: list[Words]) -> list[Words]:
    """Returns the commands that identify a pipeline."""
    return list(islice(dropwhile(_is_no_write, commands), MAX_COMPARED_COMMANDS))


def _is_no_write(command: Words) -> bool:
    return handling_of(command) is not Handling.WRITE


_Origin = tuple[Profile, ClientLibrary, int]
"""A pipeline's login and database, its library, and the hash of its first write."""


class ExpectedResends:
    """The pipelines of clients that have timed out, and the jobs whose write has got `UNKNOWN`."""

    def __init__(self, host: ProxyHost, links: ProxyLinks, jobs: JobLibraries) -> None:
        self._jobs = jobs
        self._host = host
        self._links = links
        self._counts: dict[_Job, int] = {}  # how many resends may still come
        self._pipelines: dict[_Origin, list[list[int]]] = {}
        self.pipeline_count = 0

    def _after_outage(self, profile: Profile, forget: Callable[[], None]) -> None:
        request = LinkRequest([[b"PING"]], Repeat.FREELY, profile)
        call = DriverCall(request, None, lambda _: self._host.call_later(RESEND_WAIT_US, forget))
        self._links.for_data.get(profile).submit(call)

    # ------------------------------------------------------------------ after a timeout

    def note_timeout(
        self, writes: FirstWrites, library: ClientLibrary, only_write: LinkRequest | None
    ) -> None:
        """Expects a pipeline once more.

        Args:
            only_write: the request that was just abandoned, if nothing else has written. If its
                link can still withdraw it, which takes until the next turn, the resend has to run.
        """
        if self.pipeline_count == MAX_PIPELINES or not (hashes := writes.hashes()):
            return
        origin = writes.profile, library, hashes[0]
        self._pipelines.setdefault(origin, []).append(hashes)
        self.pipeline_count += 1
        forget = partial(self._forget_pipeline, origin, hashes)

        def check() -> None:
            if only_write is None or only_write.may_be_executed:
                self._after_outage(writes.profile, forget)
            else:
                forget()

        self._host.call_later(0, check)

    def take_pipeline(self, writes: FirstWrites, library: ClientLibrary) -> bool:
        """Returns whether a pipeline is expected, as far as both copies are known."""
        if not (hashes := writes.hashes()):
            return False
        origin = writes.profile, library, hashes[0]
        for expected in self._pipelines.get(origin, []):
            if expected[: len(hashes)] == hashes[: len(expected)]:
                self._forget_pipeline(origin, expected)
                return True
        return False

    def _forget_pipeline(self, origin: _Origin, hashes: list[int]) -> None:
        before = self._pipelines.pop(origin, [])
        if rest := [each for each in before if each is not hashes]:
            self._pipelines[origin] = rest
        self.pipeline_count -= len(before) - len(rest)

    # ------------------------------------------------------------------ after an error

    def note_unknown_outcome(self, profile: Profile, commands: list[Words]) -> None:
        if jobs := self._jobs_in(profile, commands):
            self._counts.update(jobs)
            self._after_outage(profile, partial(self._forget_jobs, list(jobs)))

    def take_jobs(self, profile: Profile, commands: list[Words]) -> bool:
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
            elif not (jobs and (_tidies(command, key) or self._jobs.wakes_workers(command))):
                return {}
        return jobs

    def _forget_jobs(self, jobs: list[_Job]) -> None:
        for job in jobs:
            self._counts.pop(job, None)


def _tidies(command: Words, key: bytes) -> bool:
    """Whether a command only limits the size or lifetime of a queue, with all its priorities."""
    return len(command) > 1 and command[0].upper() in _TIDYING and command[1].startswith(key)
