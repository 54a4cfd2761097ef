"""The rules for Celery with its stock Redis transport and result backend.

A worker exits or drops a task if a command fails, so it has to wait for the end of an outage. A web
application announces the same client library, and should get an error. It also uses most of a
worker's keys, when it sends a task, inspects the workers or sets a result. So a connection counts
as a worker's only after a command of a worker's own, such as recording a task or a heartbeat.

Two cases look the same in both, and only that one command waits:

* **Using the broker's own keys**, for example to declare a queue. A task that retries does this on
  a new connection, and is dropped after an error. These commands wait on a proxy whose workers take
  tasks. All of them are idempotent.
* **Reading a result.** A worker does this before it stores one, and records a successful task as
  failed after an error. The read waits if the task is known to run here. Other reads on a workers'
  proxy end in a disconnect, which is the only failure that `result_backend_always_retry` retries.

Up to 5.7, kombu fetches a task with `BRPOP`, and then records it. Later versions do both in a
script, and wait on a *wake list* beside each queue. The rules rely on the keys, not on the script.
"""

import hashlib
import re
from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import MAX_RESERVED_RESULT_BYTES, UNNAMED
from quorate.proxy.core.jobs.rules import (
    FAIL,
    WAIT,
    WAIT_AS_WORKER,
    ClientTraits,
    JobRules,
    OutagePolicy,
    RecentIds,
    ResentJob,
)

MAX_RUNNING_TASKS = 20_000
_MAX_STATE_BYTES: Final = 16 * 1024  # with the traceback, and the ids of the tasks that it has sent
_RESENDS = 3
_MAX_KEY_BYTES: Final = 256

_CHORD = rb".*celery-taskset-meta-.*\.[jc]$"
_BROADCAST_BINDING = rb".*_kombu\.binding\.((?!reply\.).+\.pidbox|celeryev)$"
_WORKER_KEYS: Final = {
    name: re.compile(pattern, re.DOTALL).match
    for name, pattern in {
        b"EVALSHA": _BROADCAST_BINDING + b"|" + _CHORD,
        b"LPUSH": rb".*\.reply\..+\.pidbox",
        b"RPUSH": _CHORD,
        b"SADD": _BROADCAST_BINDING,
        b"ZADD": _CHORD,
        b"ZREM": rb".*unacked_index$",
    }.items()
}
"""The keys that only workers write with these commands. Each key may have a prefix."""
_BROKER_READS: Final = frozenset({b"LLEN", b"SMEMBERS", b"WATCH", b"ZRANGE", b"ZREVRANGEBYSCORE"})
_BROKER_WRITES: Final = frozenset({b"EVALSHA", b"SADD", b"SET", b"SREM"})
_MESSAGE: Final = b'"delivery_tag"'
_HELLO: Final = b'"body": "eyJtZXRob2QiOiAiaGVsbG8i'
"""A worker's first broadcast starts with `{"method": "hello"`, in Base64."""
_RESULT: Final = b"celery-task-meta-"
_WAKE: Final = b"\x06\x16wake"
_STATE_BYTES: Final = 64  # in each serializer's format, a result starts with its state

_is_broker_key = re.compile(rb"_kombu\.binding|\x06\x16\d|^unacked$|unacked_index$").search
_is_reply_queue = re.compile(rb"\.pidbox|[0-9a-f-]{36}\x06").search
_is_final = re.compile(rb"SUCCESS|FAILURE|REVOKED").search
_is_set_by_sender = re.compile(rb"PENDING|REVOKED|SENT").search
_is_worker_event = re.compile(rb'"routing_key": ?"(worker\.|task\.(?!sent))').search
_task_id_in = re.compile(rb'"correlation_id": ?"([^"]{1,256})"').search
_delivery_tag = re.compile(rb'"delivery_tag": ?"[^"]*"')
_is_sent_by_task = re.compile(rb'"(parent_id": ?"|retries": ?[1-9])').search
_is_chord_key = re.compile(rb"celery-taskset-meta-").search
_result_in = re.compile(rb'"result": (.*), "traceback": ', re.DOTALL).search
_is_broadcast = re.compile(rb"\.pidbox$|(^|[.:/])celeryev(/|$)").search


class CeleryRules(JobRules):
    def __init__(self) -> None:
        others = b"BLPOP BRPOP GET HSET LTRIM PEXPIRE PING PUBLISH SUBSCRIBE".split()
        super().__init__([*_WORKER_KEYS, *_BROKER_READS, *_BROKER_WRITES, *others])
        self._takes_tasks = False
        self._has_workers = False  # also if they use another broker
        self._has_unnamed_workers = False  # their result backend does not announce Celery
        self._is_backend_named = False  # some client's does
        self._running_tasks = RecentIds(MAX_RUNNING_TASKS)

    def outage_policy(self, name: bytes, command: Words, client: ClientTraits) -> OutagePolicy:
        if client.library.is_celery_backend:
            self._is_backend_named = True
        if name == b"PING":
            return WAIT if self._takes_tasks and client.is_new else FAIL
        if len(command) < 2:
            return FAIL
        if name == b"GET":
            task_id = _task_of(command[1])
            return self._policy_for_result(task_id, client) if task_id else FAIL
        if name == b"PUBLISH" and self._stores_result(command, client):
            self._has_workers = True
            self._has_unnamed_workers |= not client.library.is_celery_backend
            return WAIT_AS_WORKER
        if _is_from_worker(name, command):
            return WAIT_AS_WORKER
        return _policy_beside_workers(name, command, client) if self._takes_tasks else FAIL

    def observe(self, name: bytes, command: Words) -> None:
        if len(command) < 3:
            return
        if name == b"HSET":
            if command[1].endswith(b"unacked") and (found := _task_id_in(command[-1])):
                self._running_tasks.add(found[1])
        elif name == b"PUBLISH" and (task_id := _task_of(command[1])):
            if _is_final(command[2][:_STATE_BYTES]):
                self._running_tasks.discard(task_id)
        elif not self._takes_tasks and _consumes_tasks(name, command):
            self._takes_tasks = self._has_workers = True

    def observe_reply(self, name: bytes, command: Words, reply: bytes) -> None:
        if _fetches_by_script(name, command) and (found := _task_id_in(reply)):
            self._running_tasks.add(found[1])

    def wakes_workers(self, name: bytes, command: Words) -> bool:
        is_list_write = name in {b"LPUSH", b"LTRIM", b"PEXPIRE"} and len(command) > 2
        return is_list_write and command[1].endswith(_WAKE)

    def key_of_follow_up(self, commands: list[Words], *, is_worker: bool) -> bytes:
        """Only the call stack tells a chain's next task from one that a task's own code sends.

        A worker may store a chord's size before anything has revealed whose connection that is.
        """
        if not is_worker and not (self._has_workers and all(map(_stores_chord_size, commands))):
            return b""
        for command in commands:
            name = command[0].upper()
            if len(command) < 3 or not (
                _follows_task(name, command) or self.wakes_workers(name, command)
            ):
                return b""
        return _key_of(commands[0][0].upper(), commands[0])

    def _stores_result(self, publish: Words, client: ClientTraits) -> bool:
        """A worker reads a result, sets it, and publishes it.

        A web application may do that too. So a client that may be `redis.asyncio` counts only if
        the task is known to run here.
        """
        if not (task_id := _task_of(publish[1])) or task_id != client.last_result:
            return False
        is_blocking = client.library.is_celery_backend or client.library is UNNAMED
        is_worker = is_blocking or task_id in self._running_tasks
        return is_worker and not _is_set_by_sender(publish[-1][:_STATE_BYTES])

    def _policy_for_result(self, task_id: bytes, client: ClientTraits) -> OutagePolicy:
        """Before Celery 5.7, a result backend announces only redis-py, like any application."""
        client.note_result(task_id)
        is_named = client.library.is_celery_backend
        is_backend = is_named or self._has_unnamed_workers
        if task_id in self._running_tasks and (is_backend or not self._is_backend_named):
            return WAIT
        return OutagePolicy.DISCONNECT if is_backend and self._has_workers else FAIL

    def resent_job(self, name: bytes, command: Words) -> ResentJob | None:
        """A resent message has a new delivery tag. All else is the same, including the task id."""
        if not _sends_task(name, command) or len(command) != 3 or not _task_id_in(command[2]):
            return None
        return ResentJob(hashlib.sha256(_delivery_tag.sub(b"", command[2])).digest(), _RESENDS)

    def may_miss(self, channel: bytes) -> bool:
        """A worker that loses its subscription to broadcasts requeues tasks that are running."""
        return self._takes_tasks and _is_broadcast(channel) is not None


def _policy_beside_workers(name: bytes, command: Words, client: ClientTraits) -> OutagePolicy:
    if client.began_with_ping and _sends_task(name, command) and _is_sent_by_task(command[-1]):
        return WAIT_AS_WORKER
    return WAIT if _uses_broker(name, command, client) else FAIL


def _is_from_worker(name: bytes, command: Words) -> bool:
    if _consumes_tasks(name, command):
        return True
    if name == b"PUBLISH":
        return command[1].find(b"celeryev") >= 0 and _is_worker_event(command[-1]) is not None
    matches = _WORKER_KEYS.get(name)
    return matches is not None and matches(_key_of(name, command)) is not None


def _consumes_tasks(name: bytes, command: Words) -> bool:
    """Whether a worker starts, polls, or records a task. Any application may poll for replies."""
    if name == b"ZADD":
        return command[1].endswith(b"unacked_index")
    if name in {b"BRPOP", b"BLPOP"}:
        return command[-2].find(b"\x06\x16") >= 0 and not _is_reply_queue(command[-2])
    if name == b"PUBLISH":
        return command[1].endswith(b".pidbox") and _HELLO in command[-1]
    return _fetches_by_script(name, command)


def _fetches_by_script(name: bytes, command: Words) -> bool:
    """The first keys record the task. The others include a list for each priority of each queue."""
    if name != b"EVALSHA" or len(command) < 6 or not command[4].endswith(b"unacked_index"):
        return False
    lists = [each for each in command[5:] if each.find(b"\x06\x16") >= 0]
    return command[3].endswith(b"unacked") and not any(map(_is_reply_queue, lists))


def _stores_chord_size(command: Words) -> bool:
    return len(command) > 2 and command[1].endswith(b".s") and bool(_is_chord_key(command[1]))


def _follows_task(name: bytes, command: Words) -> bool:
    """Whether a command sends a task for a running one, or stores a small result."""
    if _sends_task(name, command):
        return _is_sent_by_task(command[-1]) is not None
    if name == b"PEXPIRE":  # of a queue that expires
        return True
    key = _key_of(name, command)
    if _is_chord_key(key):
        return max(map(len, command)) <= 2 * MAX_RESERVED_RESULT_BYTES  # with its ids
    if not _task_of(key) or len(state := command[-1]) > _MAX_STATE_BYTES:
        return False
    result = _result_in(state)
    return len(state if result is None else result[1]) <= MAX_RESERVED_RESULT_BYTES


def _uses_broker(name: bytes, command: Words, client: ClientTraits) -> bool:
    """Dashboards read these keys too, but only Celery's connections always begin with a `PING`."""
    if name in _BROKER_READS:
        return client.began_with_ping and _is_broker_key(_key_of(name, command)) is not None
    key = _key_of(name, command)
    return name in _BROKER_WRITES and (key.endswith(b"unacked_mutex") or b"_kombu.binding" in key)


def _sends_task(name: bytes, command: Words) -> bool:
    return name == b"LPUSH" and _MESSAGE in command[-1]


def _key_of(name: bytes, command: Words) -> bytes:
    return command[3 if name == b"EVALSHA" and len(command) > 3 else 1][:_MAX_KEY_BYTES]


def _task_of(key: bytes) -> bytes:
    """Returns the id of the task whose result has this key, or b"" for any other key."""
    return key.partition(_RESULT)[2] if len(_RESULT) < len(key) <= _MAX_KEY_BYTES else b""
