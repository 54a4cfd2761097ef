"""What nodes and the proxy know about Redis client libraries and job queues.

A client that times out may resend a write, and nothing marks the second copy as a retry. To prevent
the duplicate, a server has to answer before the client's timeout. This module lists those timeouts,
and the few other habits for which no general rule exists. All entries describe a library's default
settings.

Nothing here may influence the replicated state, so entries can change in any release.
"""

import functools
import re
from collections import OrderedDict
from typing import Final, NamedTuple

DEFAULT_TIMEOUT_US = 2_800_000
"""Below the 3 s of go-redis, Redisson and Sidekiq 7.3, and the 5 s of redis-rb 4."""
NO_RESEND = b"no-resend"
"""A client whose name ends in this word promises never to resend a command after a timeout."""
MAX_DRAMATIQ_WORKERS = 4096

_Command = list[bytes]


# ---------------------------------------------------------------------- libraries


class ClientLibrary(NamedTuple):
    """How a client library behaves when a reply is late."""

    timeout_us: int = DEFAULT_TIMEOUT_US
    """How long the proxy may wait for the cluster before it answers; 0 for no limit."""
    may_resend: bool = True
    """Whether it may resend a write after a timeout, even if only the application sets one."""
    times_whole_pipeline: bool = False
    """Whether one timeout covers all replies of a pipeline. Otherwise each reply restarts it."""
    discards_late_replies: bool = False
    """Whether it keeps the connection after a timeout. The proxy then cannot see it give up."""
    blocking_margin_us: int | None = None
    """How long after a blocking command's own timeout a reply still counts, if that is fixed."""
    ignores_pushes: bool = False
    """Whether it skips unknown RESP3 pushes, and restarts its timeout at each byte of one."""
    warning: str = ""
    """What the user has to change because the defaults cannot be made safe."""


UNNAMED = ClientLibrary()
_UNNAMED_GO_REDIS = ClientLibrary(times_whole_pipeline=True)
"""It announces no name before 9.2, or with `DisableIdentity`."""
_NEVER_RESENDS = ClientLibrary(0, may_resend=False)
_REDIS_PY_8 = ClientLibrary(4_500_000, ignores_pushes=True)
_TOO_SHORT = (
    "{} gives up on a command after {} by default, which is shorter than a failover. The command "
    "may still be executed, and a popped element is then lost. Set {} to 5 s or more, and start "
    "the proxy with a shorter --timeout"
)
_LIBRARIES = {
    rb"go-redis": ClientLibrary(times_whole_pipeline=True),
    rb"ioredis|node-redis|jedis|rueidis|valkey[ (]": _NEVER_RESENDS,
    rb"lettuce": ClientLibrary(55_000_000, may_resend=False, discards_late_replies=True),
    rb"se\.redis": ClientLibrary(4_500_000, may_resend=False, discards_late_replies=True),
    rb"redis-py\(celery\S* [4-7]\.": _NEVER_RESENDS,
    rb"redis-py\(celery": _REDIS_PY_8._replace(may_resend=False),
    rb"redis-py\S* [4-7]\.": ClientLibrary(0),
    rb"redis-py": _REDIS_PY_8,
    rb"redis-rb|redis-client\(redis-rb": ClientLibrary(900_000),
    rb"glide": ClientLibrary(
        may_resend=False,
        discards_late_replies=True,
        blocking_margin_us=400_000,
        warning=_TOO_SHORT.format("Valkey GLIDE", "250 ms", "`request_timeout`"),
    ),
    rb"redis-rs\S* [1-9]": ClientLibrary(
        may_resend=False,
        discards_late_replies=True,
        warning=_TOO_SHORT.format("Asynchronous redis-rs", "500 ms", "`set_response_timeout`"),
    ),
}
"""By the start of the lowercase `LIB-NAME`, a space and `LIB-VER`. The first match applies."""

LONG_PIPELINE_US = 3_000_000
LONG_PIPELINE_WARNING = (
    "a client that announces no library has sent a pipeline with writes that took more than 3 s. "
    "Redisson and go-redis 8 resend such a pipeline, which duplicates its writes. If you use one "
    "of them, set `retryAttempts: 0` or `MaxRetries: -1`, and raise its timeout"
)


def library_of(name: bytes, version: bytes, client_name: bytes) -> ClientLibrary:
    """Returns the library of a connection, given its `CLIENT SETINFO` and `CLIENT SETNAME`."""
    return _NEVER_RESENDS if client_name.endswith(NO_RESEND) else _look_up(name, version)


@functools.lru_cache(maxsize=256)
def _look_up(name: bytes, version: bytes) -> ClientLibrary:
    if not name:
        return UNNAMED
    text = b"%b %b" % (name.lower(), version)
    return next(
        (each for start, each in _LIBRARIES.items() if re.match(start, text)), ClientLibrary()
    )


# ---------------------------------------------------------------------- Celery, RQ and Dramatiq

_CELERY_CONTROL = rb".*(\.pidbox|celeryev(?!/task\.sent)|_kombu\.binding_deadlines)"
_WORKER_KEYS = {
    name: re.compile(pattern, re.DOTALL).match
    for names, pattern in {
        b"LLEN LPUSH PUBLISH SADD SMEMBERS SREM EVALSHA": _CELERY_CONTROL,
        b"ZADD ZREM RPUSH": rb".*(unacked_index$|celery-taskset-meta-.*\.j$)",
        b"WATCH": rb"unacked$",
        b"SET SETEX": rb".*(unacked_mutex$|celery-task-meta-)|rq:scheduler",
        b"HSET EXPIRE": rb"rq:(worker:|scheduler)",
        b"BLPOP BLMOVE": rb"rq:queue:",
    }.items()
    for name in names.split()
}
"""The keys that only the workers of Celery and RQ use with these commands. Most of Celery's keys
may have a prefix."""
_MAX_KEY_BYTES = 256
_KOMBU_PRIORITY = b"\x06\x16"
_KOMBU_DECLARATIONS = {
    b"LLEN": _KOMBU_PRIORITY,
    b"SADD": b"_kombu.binding",
    b"SMEMBERS": b"_kombu.binding",
}
"""Parts of the keys that Celery uses before it sends a task, in a worker or anywhere else."""
_KOMBU_MESSAGE = b'"delivery_tag"'
_CELERY_RESENDS = 3
_celery_attempt = re.compile(rb'"(?:id|retries)":[^,}]*').findall
_is_sent_by_celery_task = re.compile(rb'"(parent_id": ?"|retries": ?[1-9])').search
_DRAMATIQ_WORKER_CALLS = frozenset({b"fetch", b"ack", b"nack", b"requeue"})

is_celery_broadcast = re.compile(rb"\.pidbox$|celeryev(/|$)").search
"""Finds the channels and patterns of Celery's remote control and events."""


def _is_dramatiq_call(script_call: _Command) -> bool:
    """Its words 4 and 7 are the operation and the broker's UUID."""
    return len(script_call) >= 13 and script_call[2] == b"1" and len(script_call[7]) == 36


# ---------------------------------------------------------------------- Sidekiq

_is_timestamp = re.compile(rb"\d{10}\.\d+").fullmatch
_sidekiq_attempt = re.compile(rb'"(?:jid|retry_count)":[^,}]*').findall


def pops_scheduled_job(command: _Command) -> bool:
    """Whether a command looks like the script with which Sidekiq removes a job that is due."""
    return (
        len(command) == 5
        and command[3].endswith((b"retry", b"schedule"))
        and command[0].upper() == b"EVALSHA"
        and command[2] == b"1"
        and _is_timestamp(command[4]) is not None
    )


def is_sidekiq_job(value: object) -> bool:
    return isinstance(value, bytes) and b'"jid":' in value


def _stores_failed_job(command: _Command) -> bool:
    return (
        len(command) == 4
        and command[1].endswith((b"retry", b"dead"))
        and command[0].upper() == b"ZADD"
        and is_sidekiq_job(command[3])
    )


def _requeues_unfinished_job(command: _Command) -> bool:
    """Sidekiq pushes new jobs with `LPUSH`."""
    return (
        command[0].upper() == b"RPUSH" and is_sidekiq_job(command[-1]) and b"queue:" in command[1]
    )


def _returns_sidekiq_job(command: _Command) -> bool:
    return _stores_failed_job(command) or _requeues_unfinished_job(command)


def _recovers_interrupted_job(command: _Command) -> bool:
    """Whether GitLab's fetcher requeues a job that it has popped from a dead worker's list."""
    return (
        command[0].upper() == b"LPUSH"
        and is_sidekiq_job(command[-1])
        and b'"interrupted_count":' in command[-1]
        and b"queue:" in command[1]
    )


def _sets_job_aside(commands: list[_Command]) -> bool:
    """Whether a transaction stores a job that will not be tried again, and trims its set.

    Sidekiq does this after a job's last retry, and GitLab's fetcher after too many interruptions.
    """
    return (
        len(commands) == 3
        and [each[0].upper() for each in commands]
        == [b"ZADD", b"ZREMRANGEBYSCORE", b"ZREMRANGEBYRANK"]
        and is_sidekiq_job(commands[0][-1])
        and commands[0][1].endswith((b"dead", b"interrupted"))
    )


def _acknowledges_job(command: _Command) -> bool:
    """Whether GitLab's fetcher removes a finished job from its working list."""
    return (
        command[0].upper() == b"LREM"
        and is_sidekiq_job(command[-1])
        and b"working:queue:" in command[1]
    )


# ---------------------------------------------------------------------- all workers


def without_jobs(command: list[bytes]) -> list[bytes]:
    """Returns a worker's poll for jobs in a form that finds none. Other commands are unchanged."""
    name = command[0].upper()
    if pops_scheduled_job(command):
        return [*command[:4], b"0"]  # the current time
    if name == b"EVALSHA" and _is_dramatiq_call(command) and command[4] == b"fetch":
        return [*command[:12], b"0"]  # the number of messages; the call is also a heartbeat
    if name == b"ZRANGEBYSCORE" and len(command) == 7 and command[1].startswith(b"arq:queue"):
        return [*command[:3], b"-inf", *command[4:]]  # the current time
    return command


class KnownWorkers:
    """What a proxy's connections have revealed about the workers behind them."""

    def __init__(self) -> None:
        self.has_celery = False
        """Whether a Celery worker has taken tasks through this proxy."""
        self.dramatiq_ids: OrderedDict[bytes, None] = OrderedDict()
        """The UUIDs of the brokers that have fetched or acknowledged messages."""

    def note_dramatiq_worker(self, broker_id: bytes) -> None:
        self.dramatiq_ids[broker_id] = None
        self.dramatiq_ids.move_to_end(broker_id)
        if len(self.dramatiq_ids) > MAX_DRAMATIQ_WORKERS:
            self.dramatiq_ids.popitem(last=False)


class ResentJob(NamedTuple):
    """A job whose library repeats its write after any error."""

    id: bytes
    """It includes the number of the job's attempt."""
    resends: int


def resent_job(command: _Command) -> ResentJob | None:
    """Returns the job that a write stores under its first key, if its library would resend it."""
    if _stores_failed_job(command):
        return ResentJob(b"".join(_sidekiq_attempt(command[3])), 1)
    if command[0].upper() == b"LPUSH" and _KOMBU_MESSAGE in command[-1]:
        attempt = b"".join(_celery_attempt(command[-1]))
        return ResentJob(attempt, _CELERY_RESENDS) if attempt else None
    return None


# ---------------------------------------------------------------------- one connection

_STORING_JOBS: Final = frozenset({b"LPUSH", b"LREM", b"RPUSH", b"ZADD"})
"""The commands with which a write for `ClientHabits.returns_job` can start."""
_OPENING: Final = frozenset({b"AUTH", b"CLIENT", b"HELLO", b"PING", b"SELECT"})


class ClientHabits:
    """What a connection has revealed about its client, by its handshake and its commands.

    The workers of Celery, RQ and Dramatiq exit or lose a job if a command fails, so for them only
    waiting is safe. They announce the same library as a web application, which should get an error.
    Only their commands tell them apart. A connection that may be either is not a worker.

    There is one exception. A Celery task that retries opens a connection just as a web application
    does, and is dropped after an error. So on a proxy with Celery workers, those first commands
    wait. They write nothing that a resend could duplicate.
    """

    def __init__(self, workers: KnownWorkers) -> None:
        self.library = UNNAMED
        self.is_worker = False
        self.must_wait = False
        """Whether the current command has to wait for the cluster instead of failing."""
        self._is_new = True  # until the first command on data
        self._holds_scheduled_job = False
        self._workers = workers

    def announce(self, name: bytes, version: bytes, client_name: bytes) -> None:
        """Notes the connection's names after one of them has changed."""
        library = library_of(name, version, client_name)
        if library is not UNNAMED or self.library is not _UNNAMED_GO_REDIS:
            self.library = library

    def observe(self, name: bytes, command: _Command) -> None:
        """Notes the next command, by its name in capitals. For a worker, call `wait_if_safe`."""
        if self._is_new and name not in _OPENING:
            self._is_new = False
        if name in {b"HELLO", b"INFO"}:
            self._guess_library(command[0])
        if name == b"BRPOP" and len(command) > 2 and _KOMBU_PRIORITY in command[-2]:
            self.is_worker = True
            self._workers.has_celery |= b".pidbox" not in command[-2]  # not for remote control
        elif not self.is_worker and name in _WORKER_KEYS and len(command) > 1:
            self.is_worker = self._shows_worker(name, command)
        if self._workers.has_celery and name != b"EXEC":  # it waits if its last command would
            self.must_wait = self._may_precede_celery_task(name, command)

    def wait_if_safe(self, *, is_kept_alive: bool) -> None:
        """Lets a worker's command wait, unless its library would time out and resend a write.

        A worker without a name uses redis-py 4 or older, which has no timeout.
        """
        library = self.library
        self.must_wait = is_kept_alive or not library.may_resend or library is UNNAMED

    def _may_precede_celery_task(self, name: bytes, command: _Command) -> bool:
        """Celery opens a connection with two `PING`s. The first comes before the library's name."""
        if name == b"PING":
            return self._is_new and (self.library is UNNAMED or self.library is _REDIS_PY_8)
        part = _KOMBU_DECLARATIONS.get(name)
        return part is not None and len(command) > 1 and part in command[1]

    def _guess_library(self, spelling: bytes) -> None:
        """Only go-redis and ioredis send `hello` in lowercase, and ioredis follows with `info`."""
        if spelling == b"hello" and self.library is UNNAMED:
            self.library = _UNNAMED_GO_REDIS
        elif spelling == b"info" and self.library is _UNNAMED_GO_REDIS:
            self.library = UNNAMED

    def _shows_worker(self, name: bytes, command: _Command) -> bool:
        if name == b"EVALSHA" and _is_dramatiq_call(command):
            if command[4] in _DRAMATIQ_WORKER_CALLS:
                self._workers.note_dramatiq_worker(command[7])
            return command[7] in self._workers.dramatiq_ids
        is_task = name == b"LPUSH" and _KOMBU_MESSAGE in command[-1]
        if is_task and _is_sent_by_celery_task(command[-1]):
            return True
        key = command[3] if name == b"EVALSHA" and len(command) > 3 else command[1]
        return _WORKER_KEYS[name](key[:_MAX_KEY_BYTES]) is not None

    def note_reply(self, command: _Command, value: object) -> None:
        """Notes the reply to a write that was sent by itself."""
        self._holds_scheduled_job = pops_scheduled_job(command) and is_sidekiq_job(value)

    def returns_job(self, commands: list[_Command]) -> bool:
        """Whether the next writes must be executed even after a timeout.

        They store the only copy of a job, or acknowledge a job that would otherwise run again.
        """
        if self._holds_scheduled_job:
            self._holds_scheduled_job = False
            return is_sidekiq_job(commands[-1][-1])
        first = commands[0]
        if first[0].upper() not in _STORING_JOBS:
            return False
        if len(commands) == 1 and (_recovers_interrupted_job(first) or _acknowledges_job(first)):
            return True
        return _sets_job_aside(commands) or all(map(_returns_sidekiq_job, commands))
