"""What nodes and the proxy know about Redis client libraries.

A client that times out may resend a write, and nothing marks the second copy as a retry. To prevent
the duplicate, a server has to answer before the client's timeout. This module lists those timeouts,
and the few other habits for which no general rule exists. All entries describe a library's default
settings.

Nothing here may influence the replicated state, so entries can change in any release.
"""

import functools
import re
from typing import Final, NamedTuple

DEFAULT_TIMEOUT_US = 2_800_000
"""Below the 3 s of go-redis, Redisson and Sidekiq 7.3, and the 5 s of redis-rb 4."""
NO_RESEND = b"no-resend"
"""A client whose name ends in this word promises never to resend a command after a timeout."""
SIDEKIQ_JOB_FIELD: Final = b'"jid":'
"""Every Sidekiq job contains this text."""
MAX_RESERVED_RESULT_BYTES: Final = 512
"""A full cluster stores no larger result of a Celery task. Results stay for a day, so each must
take less of the reserve than its task's message frees."""


class ClientLibrary(NamedTuple):
    """How a client library behaves when a reply is late."""

    timeout_us: int = DEFAULT_TIMEOUT_US
    """How long the proxy may wait for the cluster before it answers; 0 for no limit."""
    may_resend: bool = True
    """Whether it may resend a write after a timeout, even if only the application sets one."""
    times_whole_pipeline: bool = False
    """Whether one timeout covers all replies of a pipeline. Otherwise each reply restarts it."""
    times_sending: bool = False
    """Whether it fails commands that it cannot send in time, though it has no reply timeout."""
    listens_us: int = 0
    """How long after a command's sending its reply counts, if it then keeps the connection."""
    times_blocking: bool = False
    """Whether an outage must fail a blocking command, because the library would time out."""
    closes_late: bool = False
    """Whether a blocking command's timeout leaves the connection open until its next use."""
    blocking_margin_us: int | None = None
    """How long after a blocking command's own timeout a reply still counts, if that is fixed."""
    blocking_extra_us: int = 0
    """If the library extends its timeout for a blocking command: what replaces `timeout_us`, after
    the command's own timeout."""
    ignores_pushes: bool = False
    """Whether it skips unknown RESP3 pushes, and restarts its timeout at each byte of one."""
    is_celery_backend: bool = False
    """Whether the connection belongs to Celery's result backend, in a worker or anywhere else."""


UNNAMED = ClientLibrary()
UNNAMED_GO_REDIS = ClientLibrary(times_whole_pipeline=True, blocking_extra_us=9_500_000)
"""It announces no name before 9.2, or with `DisableIdentity`."""
REDIS_CLIENT = ClientLibrary(closes_late=True)
"""The Ruby library that Sidekiq uses."""
_NEVER_RESENDS = ClientLibrary(0, may_resend=False)
_REDIS_PY_8 = ClientLibrary(4_500_000, ignores_pushes=True)
_LIBRARIES = {
    rb"go-redis": ClientLibrary(times_whole_pipeline=True, blocking_extra_us=9_500_000),
    rb"ioredis|jedis|rueidis|valkey[ (]": _NEVER_RESENDS,
    rb"iovalkey": ClientLibrary(may_resend=False),
    rb"node-redis": _NEVER_RESENDS._replace(times_sending=True),
    rb"lettuce": ClientLibrary(55_000_000, may_resend=False, listens_us=55_000_000),
    rb"se\.redis": ClientLibrary(4_500_000, may_resend=False, listens_us=4_500_000),
    rb"redis-py\(celery\S* [4-7]\.": _NEVER_RESENDS._replace(is_celery_backend=True),
    rb"redis-py\(celery": _REDIS_PY_8._replace(may_resend=False, is_celery_backend=True),
    rb"redis-py\S* [4-7]\.": ClientLibrary(0),
    rb"redis-py": _REDIS_PY_8,
    rb"redis-rb|redis-client\(redis-rb": REDIS_CLIENT._replace(
        timeout_us=900_000, times_blocking=True
    ),
    rb"redis-client": REDIS_CLIENT,
    rb"glide": ClientLibrary(may_resend=False, listens_us=200_000, blocking_margin_us=400_000),
    rb"redis-rs\S* [1-9]": ClientLibrary(may_resend=False, listens_us=450_000),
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
    match = _match(name, version)
    return ClientLibrary() if match is None else _LIBRARIES[match.re.pattern]


def _match(name: bytes, version: bytes) -> re.Match[bytes] | None:
    text = b"%b %b" % (name.lower(), version)
    return next(filter(None, [re.match(start, text) for start in _LIBRARIES]), None)


def recognised_name(library: ClientLibrary, name: bytes, version: bytes, client_name: bytes) -> str:
    """Names a connection's library for an operator, given the result of `library_of`."""
    if client_name.endswith(NO_RESEND):
        return NO_RESEND.decode()
    if not name:
        return "go-redis" if library is UNNAMED_GO_REDIS else "unnamed"
    match = _match(name, version)
    return "unknown" if match is None else re.split(rb"[^a-z.-]", match[0])[0].decode()


def may_return_job(command: bytes) -> bool:
    """Whether an encoded write may hold the only copy of a job, as some of Sidekiq's do.

    New jobs count too, because Sidekiq enqueues them with the same commands as a scheduled job that
    it has just popped. Only the proxy tracks those pops, which allows its narrower rule.
    """
    return SIDEKIQ_JOB_FIELD in command


def guess_library(known: ClientLibrary, spelling: bytes) -> ClientLibrary:
    """Returns the library of a connection after a command whose name has this spelling.

    Only go-redis and ioredis send `hello` in lowercase, and ioredis follows with `info`.
    """
    if spelling == b"hello" and known is UNNAMED:
        return UNNAMED_GO_REDIS
    return UNNAMED if spelling == b"info" and known is UNNAMED_GO_REDIS else known
