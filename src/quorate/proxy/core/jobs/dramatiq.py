"""The rules for Dramatiq, whose worker drops a message if a command fails.

Dramatiq does everything with one script. Each call names its broker object by a UUID, so the proxy
recognizes a worker on all its connections, even when the worker only enqueues a message.
"""

from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.proxy.core.jobs.rules import (
    FAIL,
    WAIT_AS_WORKER,
    ClientTraits,
    JobRules,
    OutagePolicy,
    RecentIds,
)

MAX_WORKERS = 4096

DISPATCH_SCRIPTS: Final = frozenset(
    {
        b"e9668bc413bd4a2d63c8108b124f5b7df0d01263",  # 1.8 and 1.9
        b"9874b692d368e11ed6a1e95d53edeee7d02bd8bb",  # 1.10
        b"56866d9e79264cb13c1451e28e4bde853b6cae2e",  # 1.11 to 1.12.0
        b"1b0bca8bf4560c1f4a84ff992da836e49515f830",  # 1.12.1 to 1.12.3
        b"976fb89fbb3c404c8c7bed59060c56521eb9ba69",  # 1.13 to 1.18
        b"fdacc359c79a5adc3b8eeb53ff5772d7c42144e3",  # 2.0 to 2.2
    }
)
"""The SHA-1 of each released `dramatiq/brokers/redis/dispatch.lua` with the arguments below."""
_OPERATION: Final = 4  # positions in a call of the script
_BROKER_ID: Final = 7
_MESSAGE_COUNT: Final = 12
_NUMBERS: Final = (5, 8, 9, 10, 11)
_WORKER_OPERATIONS: Final = frozenset({b"fetch", b"ack", b"nack", b"requeue"})


class DramatiqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([b"EVALSHA"])
        self._worker_ids = RecentIds(MAX_WORKERS)

    def outage_policy(self, name: bytes, command: Words, client: ClientTraits) -> OutagePolicy:
        if not _is_call(command):
            return FAIL
        is_known = command[_BROKER_ID] in self._worker_ids
        return WAIT_AS_WORKER if is_known or command[_OPERATION] in _WORKER_OPERATIONS else FAIL

    def observe(self, name: bytes, command: Words) -> None:
        if _is_call(command) and command[_OPERATION] in _WORKER_OPERATIONS:
            self._worker_ids.add(command[_BROKER_ID])

    def without_jobs(self, name: bytes, command: Words) -> Words:
        """Fetches no messages. The call is still needed, because it is also a heartbeat."""
        is_known = _is_call(command) and command[1] in DISPATCH_SCRIPTS
        is_fetch = is_known and command[_OPERATION] == b"fetch"
        return [*command[:_MESSAGE_COUNT], b"0"] if is_fetch else command


def _is_call(command: Words) -> bool:
    """Whether a script has Dramatiq's arguments. The script may be of an unknown version."""
    return (
        len(command) > _MESSAGE_COUNT
        and command[2] == b"1"
        and len(command[_BROKER_ID]) == 36
        and all(command[position][:1].isdigit() for position in _NUMBERS)
    )
