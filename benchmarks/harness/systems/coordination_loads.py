"""Watchers and a contended lock, each in the way of Quorate and of etcd."""

import contextlib
import sys
from collections.abc import Iterator

import redis
from benchmarks.harness.systems.load import Load, LoadError
from benchmarks.harness.systems.other_systems import Etcd
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import NotInstalledError, System
from benchmarks.harness.turns import directory_of

from quorate.client.core.coordination.scripts import LOCK_SCRIPT

_PREFIX = "watched:"
_FEED = f"quorate:feed:{_PREFIX}"
_FEED_LENGTH = 100_000


@contextlib.contextmanager
def quorate_and_etcd() -> Iterator[tuple[System, System]]:
    """Runs three nodes of each. Ends the program if one is missing, or if a load fails."""
    ours, theirs = (kind(directory_of(kind)) for kind in (Quorate, Etcd))
    try:
        print(f"{ours.version()}; etcd {theirs.version()}", flush=True)
        with ours, theirs:
            yield ours, theirs
    except (NotInstalledError, LoadError) as error:
        sys.exit(str(error))


def watch_load(system: System, watchers: int, pause_s: float) -> Load:
    """Returns a load for one run, since the readers of a feed begin at its present position."""
    load = Load("watch", 1, is_spread=True, watchers=watchers, pause_s=pause_s)
    if isinstance(system, Etcd):
        return load
    with _connect(system) as client:
        client.execute_command("QUORATE.FEED", "ADD", _FEED, _PREFIX, _FEED_LENGTH)
        position, _, _ = client.execute_command("QUORATE.FEED", "POSITION", _FEED)
    return load._replace(arguments=(position,))


def lock_load(system: System, contenders: int, hold_s: float = 0) -> Load:
    load = Load("lock", contenders, is_spread=True, pause_s=hold_s)
    if isinstance(system, Etcd):
        return load
    with _connect(system) as client:
        return load._replace(arguments=(client.script_load(LOCK_SCRIPT),))


def _connect(system: System) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{system.servers[0]}", decode_responses=True)
