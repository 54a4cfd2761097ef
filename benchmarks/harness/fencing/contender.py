"""A process that takes a lock again and again, and writes to the resource while it holds it.

    python -m benchmarks.harness.fencing.contender KIND NUMBER SOCKET SERVER ...

Before each piece of work it checks that it still holds the lock. A pause between that check and the
write still makes the write stale.
"""

import contextlib
import json
import socket
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial

import redis
from benchmarks.harness.jobs.ledger import now_s

import quorate

LEASE_S = 2
WORK_S = 0.02
WRITES = 5
"""For each grant."""
_NAME = "resource"
_TIMEOUT_S = 0.5

Grant = tuple[int | None, Callable[[], object]]
"""The token, and a check that raises an error if the lock is lost."""


@contextlib.contextmanager
def _quorate_lock(clerk: quorate.Clerk) -> Iterator[Grant]:
    with clerk.lock(_NAME, ttl=LEASE_S) as held:
        yield held.token, held.check


@contextlib.contextmanager
def _redis_lock(client: redis.Redis, *, has_token: bool) -> Iterator[Grant]:
    """The check asks the master, and renews the lease. The first one follows the `INCR`."""
    with client.lock(_NAME, timeout=LEASE_S, sleep=WORK_S) as lock:
        yield client.incr("token") if has_token else None, lock.reacquire


def _redis_master(sentinels: list[str]) -> redis.Redis:
    addresses = [(host, int(port)) for host, port in (each.split(":") for each in sentinels)]
    timeouts = {"socket_timeout": _TIMEOUT_S, "socket_connect_timeout": _TIMEOUT_S}
    return redis.Sentinel(addresses, **timeouts).master_for("mymaster")


def _work(number: int, grant: Grant, resource: socket.socket) -> None:
    token, check = grant
    granted_s = now_s()
    for _ in range(WRITES):
        checked_s = now_s()
        check()
        time.sleep(WORK_S)
        resource.send(json.dumps([number, granted_s, checked_s, token]).encode())


def main(kind: str, number: str, path: str, *servers: str) -> None:
    """Runs until it is killed. Quorate may raise no other error than that of a lost lock."""
    if kind == "quorate":
        lock, expected = partial(_quorate_lock, quorate.Clerk(servers)), quorate.LockLostError
    else:
        lock = partial(_redis_lock, _redis_master([*servers]), has_token=kind == "redis-incr")
        expected = redis.RedisError
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as resource:
        resource.connect(path)
        while True:
            try:
                with lock() as grant:
                    _work(int(number), grant, resource)
            except expected as error:
                print(f"{now_s():.3f} {type(error).__name__}: {error}", flush=True)
            time.sleep(WORK_S)  # redis-py's lock has no queue, so the others need a chance


if __name__ == "__main__":
    main(*sys.argv[1:])
