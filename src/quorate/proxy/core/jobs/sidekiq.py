"""The rules for Sidekiq and GitLab's reliable fetcher.

A worker holds the only copy of a job, and writes it back when the job has failed, is due or was
interrupted. The worker cannot wait, because it times out after a few seconds. So the proxy finishes
these writes in the background.
"""

import re

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import SIDEKIQ_JOB_FIELD, ClientLibrary
from quorate.proxy.core.jobs.rules import FAIL, JobRules, OutagePolicy, ResentJob

_is_timestamp = re.compile(rb"\d{10}\.\d+").fullmatch
_attempt_in = re.compile(rb'"(?:jid|retry_count)":[^,}]*').findall


class SidekiqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([b"BRPOP", b"EVALSHA", b"LPUSH", b"LREM", b"RPUSH", b"ZADD"])

    def outage_policy(
        self, name: bytes, command: Words, library: ClientLibrary, *, is_new: bool
    ) -> OutagePolicy:
        """Since Sidekiq 7, a fetch that times out leaves its connection open until the next use."""
        is_fetch = name == b"BRPOP" and command[-1] == b"2" and command[1].startswith(b"queue:")
        return OutagePolicy.FAIL_EVEN_IF_BLOCKING if is_fetch else FAIL

    def resent_job(self, name: bytes, command: Words) -> ResentJob | None:
        if not _stores_failed_job(command):
            return None
        return ResentJob(b"".join(_attempt_in(command[3])), 1)

    def returns_job(self, commands: list[Words], *, follows_take: bool) -> bool:
        if follows_take:
            return _is_job(commands[-1][-1])
        if not _is_job((first := commands[0])[-1]):
            return False
        if len(commands) == 1 and (_recovers_interrupted_job(first) or _acknowledges_job(first)):
            return True
        return _sets_job_aside(commands) or all(
            _stores_failed_job(each) or _requeues_unfinished_job(each) for each in commands
        )

    def is_take(self, name: bytes, command: Words) -> bool:
        return _pops_scheduled_job(name, command)

    def put_back(self, take: Words, reply: object) -> Words | None:
        if isinstance(reply, bytes) and _is_job(reply):
            return [b"ZADD", take[3], take[4], reply]
        return None

    def without_jobs(self, name: bytes, command: Words) -> Words:
        """Replaces the current time, so that no scheduled job is due."""
        return [*command[:4], b"0"] if _pops_scheduled_job(name, command) else command


def _pops_scheduled_job(name: bytes, command: Words) -> bool:
    return (
        name == b"EVALSHA"
        and len(command) == 5
        and command[2] == b"1"
        and command[3].endswith((b"retry", b"schedule"))
        and _is_timestamp(command[4]) is not None
    )


def _is_job(value: bytes) -> bool:
    return value.find(SIDEKIQ_JOB_FIELD) >= 0  # `in` is quick only for one byte


def _stores_failed_job(command: Words) -> bool:
    return (
        len(command) == 4
        and command[1].endswith((b"retry", b"dead"))
        and command[0].upper() == b"ZADD"
        and _is_job(command[3])
    )


def _requeues_unfinished_job(command: Words) -> bool:
    """Sidekiq pushes new jobs with `LPUSH`."""
    return command[0].upper() == b"RPUSH" and _is_job(command[-1]) and b"queue:" in command[1]


def _recovers_interrupted_job(command: Words) -> bool:
    """Whether GitLab's fetcher requeues a job that it has popped from a dead worker's list."""
    return (
        command[0].upper() == b"LPUSH"
        and _is_job(command[-1])
        and b'"interrupted_count":' in command[-1]
        and b"queue:" in command[1]
    )


def _sets_job_aside(commands: list[Words]) -> bool:
    """Whether a transaction stores a job that will not be tried again, and trims its set.

    Sidekiq does this after a job's last retry, and GitLab's fetcher after too many interruptions.
    """
    return (
        len(commands) == 3
        and [each[0].upper() for each in commands]
        == [b"ZADD", b"ZREMRANGEBYSCORE", b"ZREMRANGEBYRANK"]
        and _is_job(commands[0][-1])
        and commands[0][1].endswith((b"dead", b"interrupted"))
    )


def _acknowledges_job(command: Words) -> bool:
    """Whether GitLab's fetcher removes a finished job from its working list."""
    return (
        command[0].upper() == b"LREM" and _is_job(command[-1]) and b"working:queue:" in command[1]
    )
