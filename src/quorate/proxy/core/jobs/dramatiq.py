"""The rules for Dramatiq, whose worker drops a message if a command fails.

Dramatiq does everything with one script. Each call names its broker object by a UUID, so the proxy
recognizes a worker on all its connections, even when the worker only enqueues a message.
"""

from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import ClientLibrary
from quorate.proxy.core.jobs.rules import FAIL, WAIT_AS_WORKER, JobRules, OutagePolicy, RecentIds

MAX_WORKERS = 4096

_OPERATION: Final = 4  # positions in a call of the script
_BROKER_ID: Final = 7
_MESSAGE_COUNT: Final = 12
_WORKER_OPERATIONS: Final = frozenset({b"fetch", b"ack", b"nack", b"requeue"})


class DramatiqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([b"EVALSHA"])
        self._worker_ids = RecentIds(MAX_WORKERS)

    def observe(self, name: bytes, command: Words) -> None:
        if _is_call(command) and command[_OPERATION] in _WORKER_OPERATIONS:
            self._worker_ids.add(command[_BROKER_ID])

    def outage_policy(
        self, name: bytes, command: Words, library: ClientLibrary, *, is_new: bool
    ) -> OutagePolicy:
        is_worker = _is_call(command) and command[_BROKER_ID] in self._worker_ids
        return WAIT_AS_WORKER if is_worker else FAIL

    def without_jobs(self, name: bytes, command: Words) -> Words:
        """Fetches no messages. The call is still needed, because it is also a heartbeat."""
        is_fetch = _is_call(command) and command[_OPERATION] == b"fetch"
        return [*command[:_MESSAGE_COUNT], b"0"] if is_fetch else command


def _is_call(command: Words) -> bool:
    return len(command) > _MESSAGE_COUNT and command[2] == b"1" and len(command[_BROKER_ID]) == 36
