"""The rules for Sidekiq and GitLab's reliable fetcher.

A worker holds the only copy of a job, and writes it back when the job has failed, is due or was
interrupted. The worker cannot wait, because it times out after a few seconds. So the proxy finishes
these writes in the background.
"""

import hashlib
import re
from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import REDIS_CLIENT, SIDEKIQ_JOB_FIELD, UNNAMED
from quorate.proxy.core.jobs.rules import (
    FAIL,
    ClientTraits,
    JobRules,
    OutagePolicy,
    RecentIds,
    ResentJob,
)

MAX_OTHER_SCRIPTS = 4096

POP_SCRIPTS: Final = frozenset(
    {
        b"f4a8a5467f9f4697a26fdfb839476b9ee52e897c",  # 6.3 to 7.0
        b"000a4c2f82df69db1780053377a2c9b0741570e0",  # 7.1 to 8.1
    }
)
"""The SHA-1 of each released `LUA_ZPOPBYSCORE` in `lib/sidekiq/scheduled.rb`."""
_TRIMS: Final = frozenset({b"ZREMRANGEBYSCORE", b"ZREMRANGEBYRANK"})

_is_timestamp = re.compile(rb"\d{10}\.\d+").fullmatch
_is_schedule = re.compile(rb"(.*:)?(retry|schedule)").fullmatch
_holds_failed_jobs = re.compile(rb"(.*:)?(retry|dead|interrupted)").fullmatch
_attempt_in = re.compile(rb'"(?:jid|retry_count)":[^,}]*').findall
_removes = re.compile(rb"""['"]z(rem|pop)""", re.IGNORECASE).search
_stores = re.compile(
    rb"""['"]\w{0,16}(add|move|publish|push|set)\w{0,16}['"]""", re.IGNORECASE
).search


class SidekiqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([b"BRPOP", b"EVALSHA", b"LPUSH", b"LREM", b"RPUSH", b"SCRIPT", b"ZADD"])
        self._other_scripts = RecentIds(MAX_OTHER_SCRIPTS)  # their source does not only pop

    def outage_policy(self, name: bytes, command: Words, client: ClientTraits) -> OutagePolicy:
        """Since Sidekiq 7, a fetch that times out leaves its connection open until the next use."""
        is_fetch = name == b"BRPOP" and command[-1] == b"2" and command[1].startswith(b"queue:")
        is_sidekiq = is_fetch and client.library in (UNNAMED, REDIS_CLIENT)
        return OutagePolicy.FAIL_EVEN_IF_BLOCKING if is_sidekiq else FAIL

    def observe(self, name: bytes, command: Words) -> None:
        is_load = name == b"SCRIPT" and len(command) == 3 and command[1].upper() == b"LOAD"
        if is_load and (_stores(command[2]) or not _removes(command[2])):
            sha = hashlib.sha1(command[2], usedforsecurity=False)
            self._other_scripts.add(sha.hexdigest().encode())

    def resent_job(self, name: bytes, command: Words) -> ResentJob | None:
        if not _stores_failed_job(command):
            return None
        return ResentJob(b"".join(_attempt_in(command[3])), 1)

    def returns_job(
        self, commands: list[Words], *, follows_take: bool, follows_failure: bool
    ) -> bool:
        if follows_failure and _acknowledges_job(commands[0]):
            return False  # the failed write may have been the one that moves the job
        if follows_take:
            return _is_job(commands[-1][-1])
        if not _is_job((first := commands[0])[-1]):
            return False
        if len(commands) == 1 and (_recovers_interrupted_job(first) or _acknowledges_job(first)):
            return True
        return all(
            _stores_failed_job(each) or _requeues_unfinished_job(each) or _trims_failed_jobs(each)
            for each in commands
        )

    def is_take(self, name: bytes, command: Words) -> bool:
        """An unknown version's script counts too, because `put_back` judges it by its reply."""
        return _polls_schedule(name, command) and command[1].lower() not in self._other_scripts

    def put_back(self, take: Words, reply: object) -> Words | None:
        """With `NX`, nothing changes if the script has only read the job."""
        if isinstance(reply, bytes) and _is_job(reply):
            return [b"ZADD", take[3], b"NX", take[4], reply]
        return None

    def without_jobs(self, name: bytes, command: Words) -> Words:
        """Replaces the current time, so that no scheduled job is due."""
        is_known = _polls_schedule(name, command) and command[1] in POP_SCRIPTS
        return [*command[:4], b"0"] if is_known else command


def _polls_schedule(name: bytes, command: Words) -> bool:
    return (
        name == b"EVALSHA"
        and len(command) == 5
        and command[2] == b"1"
        and command[3].endswith((b"retry", b"schedule"))  # quicker than the pattern
        and _is_schedule(command[3]) is not None
        and _is_timestamp(command[4]) is not None
    )


def _is_job(value: bytes) -> bool:
    """A `jid` alone may also be a chat address. `in` would be quick only for one byte."""
    return value.find(SIDEKIQ_JOB_FIELD) >= 0 and value.find(b'"class":') >= 0


def _stores_failed_job(command: Words) -> bool:
    return (
        len(command) == 4
        and _is_job(command[3])
        and command[0].upper() == b"ZADD"
        and _holds_failed_jobs(command[1]) is not None
    )


def _trims_failed_jobs(command: Words) -> bool:
    """Sidekiq does this after a job's last retry, and the fetcher after too many interruptions."""
    is_trim = len(command) == 4 and command[0].upper() in _TRIMS
    return is_trim and _holds_failed_jobs(command[1]) is not None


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


def _acknowledges_job(command: Words) -> bool:
    """Whether GitLab's fetcher removes a finished job from its working list."""
    return (
        command[0].upper() == b"LREM" and _is_job(command[-1]) and b"working:queue:" in command[1]
    )
