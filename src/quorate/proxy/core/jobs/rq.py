"""The rules for RQ, whose worker exits if a command fails, and so has to wait instead."""

from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.proxy.core.jobs.rules import FAIL, WAIT_AS_WORKER, ClientTraits, JobRules, OutagePolicy

_SCHEDULER: Final = (b"rq:scheduler-lock:", b"rq:scheduler_lock", b"rq:scheduler_instance:")
_WORKER_KEYS: Final[dict[bytes, tuple[bytes, ...]]] = {
    b"BLMOVE": (b"rq:queue:",),
    b"BLPOP": (b"rq:queue:",),
    b"EXPIRE": _SCHEDULER,
    b"HSET": (b"rq:worker:", b"rq:scheduler:"),
    b"SET": _SCHEDULER,
}
"""The prefixes of the keys that only workers and schedulers use with these commands."""
_SIGNS_OF_LIFE: Final = frozenset({b"birth", b"last_heartbeat", b"state"})
"""The fields that only a worker sets in its own hash. An admin page may record its death."""


class RqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([*_WORKER_KEYS])

    def outage_policy(self, name: bytes, command: Words, client: ClientTraits) -> OutagePolicy:
        if len(command) < 2 or not any(command[1].startswith(key) for key in _WORKER_KEYS[name]):
            return FAIL
        return (
            FAIL if name == b"HSET" and _SIGNS_OF_LIFE.isdisjoint(command[2::2]) else WAIT_AS_WORKER
        )
