"""Simulated clients that share a queue, a hash with fields that expire, a set and a sorted set."""

import random
from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from quorate.kv.data.types.collection import MAX_PACKED_MEMBERS
from quorate.kv.data.types.keyed import MAX_LISTED
from quorate.kv.query import Query, read
from quorate.protocol.replies import ErrorReply, Reply, Shaped
from quorate.testing.simulator.checks.collection_history import CollectionCall, CollectionHistory
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.run import RunOptions
from quorate.testing.simulator.workloads.scripted_client import Script
from quorate.wire.resp_client import ReceivedReply

_DATABASE = 1
"""Snapshots reach this database late, so its keys change while a snapshot is under way."""
_PAUSE_US = 80_000
_LIMIT_PAUSE_US = 500_000
_RECONNECTS = 0.05
_TRANSACTIONS = 0.2
_COUNTS = (1, 1, 2, 3, 8, 40)
_KEYS_LAST_US = 4_000_000
"""After this time clients switch to new keys: each pop without a reply could hide a loss."""
_REFUSALS = frozenset({"NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "OOM"})


class _CollectionType(NamedTuple):
    """The commands on a type, as formats."""

    add: str
    member: str
    pop: str
    read: str


_TYPES = {
    "list": _CollectionType("RPUSH", "{0}", "LPOP", "LRANGE {} 0 -1"),
    "hash": _CollectionType("HSET", "{0} value", "", "HKEYS {}"),
    "set": _CollectionType("SADD", "{0}", "SPOP", "SMEMBERS {}"),
    "zset": _CollectionType("ZADD", "{0}.5 {0}", "ZPOPMIN", "ZRANGE {} 0 -1"),
}


class _SharedKey:
    """A key, with its members as of the last read."""

    def __init__(self, kind: str, name: str, wanted_length: int) -> None:
        self.kind = kind
        self.name = name
        self.wanted_length = wanted_length
        self.history = CollectionHistory(name)
        self.seen: list[int] = []


class CollectionScripts:
    """The scripts of one run.

    Args:
        scheduler: virtual time.
        rng: draws the calls.
        options: the options of the run.

    Attributes:
        counts: how often each event happened, by name.
    """

    def __init__(self, scheduler: Scheduler, rng: random.Random, options: RunOptions) -> None:
        self.counts = Counter[str]()
        self._scheduler = scheduler
        self._rng = rng
        self._has_upgrade = options.upgrade
        self._limits = ("0", "1gb", "1gb", "1gb", *("10kb", "100kb") * options.may_fill_memory)
        self._keys: dict[str, _SharedKey] = {}
        self._next_member = 0

    def limit_memory(self, _address: str) -> Script:
        """Changes `maxmemory`. While there is a limit, the compared states include their sizes."""
        yield [f"CONFIG SET maxmemory {self._rng.choice(self._limits)}"]
        yield _LIMIT_PAUSE_US

    def work(self, _address: str) -> Script:
        """Adds, removes and reads members, in pipelines and transactions."""
        rng = self._rng
        if (yield [f"SELECT {_DATABASE}"]) != [b"OK"]:
            return
        while rng.random() > _RECONNECTS:
            keys = [self._draw_key() for _ in range(rng.choice((1, 2, 4)))]
            calls, lines = zip(*map(self._begin_call, keys), strict=True)
            if rng.random() < _TRANSACTIONS:
                counted = " ".join(f"{len(line.split())} {line}" for line in lines)
                (result,) = yield [f"QUORATE.EXEC 0 {counted}"]
                replies = result if isinstance(result, list) else [result] * len(lines)
            else:
                replies = yield lines
            for key, call, reply in zip(keys, calls, replies, strict=True):
                self._end_call(key, call, reply)
            yield _PAUSE_US

    def _draw_key(self) -> _SharedKey:
        kind = self._rng.choice([*_TYPES])
        name = f"{kind}-{self._scheduler.now // _KEYS_LAST_US}"
        if name not in self._keys:
            length = self._rng.choice((1, MAX_PACKED_MEMBERS, MAX_LISTED, 3 * MAX_LISTED))
            self._keys[name] = _SharedKey(kind, name, length)
        return self._keys[name]

    def _begin_call(self, key: _SharedKey) -> tuple[CollectionCall, str]:
        rng, now, commands = self._rng, self._scheduler.now, _TYPES[key.kind]
        count, lacking = rng.choice(_COUNTS), key.wanted_length - len(key.seen)
        action = rng.choice(("read", "add", "remove", "add" if lacking > 0 else "remove"))
        if action == "add":
            first = self._next_member
            self._next_member += max(count, lacking // 4)
            call = CollectionCall("add", now, [*range(first, self._next_member)])
            line = " ".join([commands.add, key.name, *map(commands.member.format, call.members)])
        elif action == "read" or not key.seen:
            call, line = CollectionCall("read", now), commands.read.format(key.name)
        elif commands.pop:
            call = CollectionCall("pop", now, count=count)
            line = f"{commands.pop} {key.name} {count}"
        else:
            call = CollectionCall("expire", now, rng.choices(key.seen, k=count))
            fields = " ".join(map(str, call.members))
            line = f"HPEXPIRE {key.name} {rng.choice((0, 1, 50, 500))} FIELDS {count} {fields}"
        key.history.calls.append(call)
        return call, line

    def _end_call(self, key: _SharedKey, call: CollectionCall, reply: ReceivedReply) -> None:
        if isinstance(reply, ErrorReply):
            is_too_early = self._has_upgrade and reply.code == "ERR"
            call.is_refused = reply.code in _REFUSALS or is_too_early
            assert call.is_refused or reply.code in {"UNKNOWN", "EXECUTED"}, f"{key.name}: {reply}"
            self.counts["OOM"] += reply.code == "OOM"
            return
        call.ended = self._scheduler.now
        self.counts[f"{key.kind} {call.action}"] += 1
        if call.action == "add":
            is_right = key.kind == "list" or reply == len(call.members)
            assert is_right, f"{key.name}: {reply!r} of {len(call.members)} members were new"
        elif call.action != "expire":
            has_scores = key.kind == "zset" and call.action == "pop"
            call.members = _numbers(reply or [], step=1 + has_scores)
            is_right = key.kind != "zset" or call.members == sorted(call.members)
            assert is_right, f"{key.name}: not in the order of the scores: {call.members}"
        if call.action == "read":
            key.seen = call.members
            self.counts["small ones read"] += 0 < len(key.seen) <= MAX_PACKED_MEMBERS
            self.counts["large ones read"] += len(key.seen) > MAX_LISTED

    def check(self, query: Callable[[Query], Reply]) -> None:
        """Reads the final state, and judges all replies."""
        now = self._scheduler.now + 1
        for key in self._keys.values():
            words = _TYPES[key.kind].read.format(key.name).encode().split()
            reply = query(read(*words, database=_DATABASE))
            key.seen = _numbers(reply.items if isinstance(reply, Shaped) else reply)
            key.history.calls.append(CollectionCall("read", now, key.seen, ended=now))
            key.history.check(is_queue=key.kind == "list")

    @property
    def memory_in_keys(self) -> int:
        """The memory of the collections, as an equivalent number of keys; valid after `check`."""
        return sum(20 + 2 * len(key.seen) for key in self._keys.values())


def _numbers(reply: object, step: int = 1) -> list[int]:
    assert isinstance(reply, list), reply
    return [int(word) for word in reply[::step]]
