"""The rules for RQ, whose worker exits if a command fails, and so has to wait instead."""

from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import ClientLibrary
from quorate.proxy.core.jobs.rules import FAIL, WAIT_AS_WORKER, JobRules, OutagePolicy

_WORKER_KEYS: Final[dict[bytes, tuple[bytes, ...]]] = {
    b"BLMOVE": (b"rq:queue:",),
    b"BLPOP": (b"rq:queue:",),
    b"EXPIRE": (b"rq:worker:", b"rq:scheduler"),
    b"HSET": (b"rq:worker:", b"rq:scheduler"),
    b"SET": (b"rq:scheduler",),
    b"SETEX": (b"rq:scheduler",),
}
"""The prefixes of the keys that only workers use with these commands."""


class RqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([*_WORKER_KEYS])

    def outage_policy(
        self, name: bytes, command: Words, library: ClientLibrary, *, is_new: bool
    ) -> OutagePolicy:
        is_worker = len(command) > 1 and command[1].startswith(_WORKER_KEYS[name])
        return WAIT_AS_WORKER if is_worker else FAIL
