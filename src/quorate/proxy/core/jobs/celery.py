"""The rules for Celery with its stock Redis transport and result backend.

A worker exits or drops a task if a command fails, so it has to wait for the end of an outage. A web
application announces the same client library, and should get an error. The proxy tells them apart
by the keys that only workers use. Two cases look the same in both:

* **Opening a connection to the broker.** A task that retries does this, and is dropped after an
  error. So on a proxy whose workers take tasks, these first commands wait.
* **Reading a result.** A worker does this before it stores one, and records a successful task as
  failed after an error. The read waits if the task is known to run here. Other reads on a workers'
  proxy end in a disconnect, which is the only failure that `result_backend_always_retry` retries.
"""

import re
from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import UNNAMED, ClientLibrary
from quorate.proxy.core.jobs.rules import (
    FAIL,
    WAIT,
    WAIT_AS_WORKER,
    JobRules,
    OutagePolicy,
    RecentIds,
    ResentJob,
)

MAX_RUNNING_TASKS = 20_000
_RESENDS = 3
_MAX_KEY_BYTES: Final = 256

_CONTROL = rb".*(\.pidbox|celeryev(?!/task\.sent)|_kombu\.binding_deadlines)"
_CHORD = rb".*celery-taskset-meta-.*\.[jc]$"
_WORKER_KEYS: Final = {
    name: re.compile(pattern, re.DOTALL).match
    for names, pattern in {
        b"LLEN LPUSH PUBLISH SADD SMEMBERS SREM": _CONTROL,
        b"EVALSHA": _CONTROL + b"|" + _CHORD,
        b"ZADD ZREM RPUSH ZRANGE": rb".*unacked_index$|" + _CHORD,
        b"WATCH": rb"unacked$",
        b"SET SETEX": rb".*(unacked_mutex$|celery-task-meta-)",
    }.items()
    for name in names.split()
}
"""The keys that only workers use with these commands. Most keys may have a prefix."""
_PRIORITY: Final = b"\x06\x16"
_DECLARATIONS: Final = {
    b"LLEN": _PRIORITY,
    b"SADD": b"_kombu.binding",
    b"SMEMBERS": b"_kombu.binding",
}
"""Parts of the keys that Celery uses before it sends a task, in a worker or anywhere else."""
_MESSAGE: Final = b'"delivery_tag"'
_RESULT: Final = b"celery-task-meta-"
_STATE_BYTES: Final = 64  # in each serializer's format, a result starts with its state

_is_final = re.compile(rb"SUCCESS|FAILURE|REVOKED").search
_attempt_in = re.compile(rb'"(?:id|retries)":[^,}]*').findall
_task_id_in = re.compile(rb'"correlation_id": ?"([^"]{1,256})"').search
_is_sent_by_task = re.compile(rb'"(parent_id": ?"|retries": ?[1-9])').search
_is_broadcast = re.compile(rb"\.pidbox$|celeryev(/|$)").search


class CeleryRules(JobRules):
    def __init__(self) -> None:
        super().__init__([*_WORKER_KEYS, b"BRPOP", b"GET", b"HSET", b"PING"])
        self._takes_tasks = False
        self._has_workers = False  # also if they use another broker
        self._running_tasks = RecentIds(MAX_RUNNING_TASKS)

    def observe(self, name: bytes, command: Words) -> None:
        if len(command) < 3:
            return
        if name == b"BRPOP":
            if not self._takes_tasks and _polls_queues(command) and b".pidbox" not in command[-2]:
                self._takes_tasks = self._has_workers = True
        elif name == b"HSET":
            if command[1].endswith(b"unacked") and (found := _task_id_in(command[-1])):
                self._running_tasks.add(found[1])
        elif name.startswith(b"SET") and (task_id := _task_of(command[1])):
            self._has_workers = True
            if _is_final(command[2 if name == b"SET" else -1][:_STATE_BYTES]):
                self._running_tasks.discard(task_id)

    def outage_policy(
        self, name: bytes, command: Words, library: ClientLibrary, *, is_new: bool
    ) -> OutagePolicy:
        if name == b"PING":
            return WAIT if self._takes_tasks and is_new and _may_open_connection(library) else FAIL
        if len(command) < 2:
            return FAIL
        if name == b"GET":
            return self._policy_for_result(command[1])
        if _is_from_worker(name, command):
            return WAIT_AS_WORKER
        return WAIT if self._takes_tasks and _declares_queue(name, command) else FAIL

    def _policy_for_result(self, key: bytes) -> OutagePolicy:
        if not self._has_workers or not (task_id := _task_of(key)):
            return FAIL
        return WAIT if task_id in self._running_tasks else OutagePolicy.DISCONNECT

    def resent_job(self, name: bytes, command: Words) -> ResentJob | None:
        attempt = b"".join(_attempt_in(command[-1])) if _sends_task(name, command) else b""
        return ResentJob(attempt, _RESENDS) if attempt else None

    def may_miss(self, channel: bytes) -> bool:
        """A worker that loses its subscription to broadcasts requeues tasks that are running."""
        return _is_broadcast(channel) is not None


def _is_from_worker(name: bytes, command: Words) -> bool:
    if name == b"BRPOP":
        return _polls_queues(command)
    if _sends_task(name, command) and _is_sent_by_task(command[-1]):
        return True
    key = command[3] if name == b"EVALSHA" and len(command) > 3 else command[1]
    matches = _WORKER_KEYS.get(name)
    return matches is not None and matches(key[:_MAX_KEY_BYTES]) is not None


def _polls_queues(pop: Words) -> bool:
    return _PRIORITY in pop[-2]


def _sends_task(name: bytes, command: Words) -> bool:
    return name == b"LPUSH" and _MESSAGE in command[-1]


def _may_open_connection(library: ClientLibrary) -> bool:
    """Celery opens a connection with two `PING`s. The first comes before the library's name."""
    return library is UNNAMED or library.ignores_pushes


def _declares_queue(name: bytes, command: Words) -> bool:
    part = _DECLARATIONS.get(name)
    return part is not None and part in command[1]


def _task_of(key: bytes) -> bytes:
    """Returns the id of the task whose result has this key, or b"" for any other key."""
    return key.partition(_RESULT)[2] if len(key) > len(_RESULT) else b""
