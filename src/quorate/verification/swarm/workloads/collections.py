"""The `--collections` workload: a shared queue, set, sorted set, and hash with expiring fields.

Members are numbers, and each is added once. The check fails if a member appears without being
added, is lost, is popped twice, or reappears after its removal. A call without a reply may take
effect at any later time, or never.

Some keys grow and shrink across the packing thresholds. A run with an upgrade also fills *old keys*
before the level is raised. Clients change some of them afterwards. Only the upgrade itself converts
or recounts the others.
"""

from collections.abc import Iterator
from typing import Literal, NamedTuple

import msgspec

from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply, Shaped
from quorate.simulator.checks.history import NEVER
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Script, Workload
from quorate.wire.announcement import LEVELS
from quorate.wire.resp_client import ReceivedReply

# ---------------------------------------------------------------------- the check

_Action = Literal["add", "pop", "expire", "read"]


class CollectionCall(msgspec.Struct):
    """One recorded call on a collection."""

    action: _Action
    """The kind of call. A read returns all members."""
    begun: int
    members: list[int] = []
    """The members in the call's arguments; for a pop or a read, the members in the reply."""
    count: int = 0
    """The maximum number of members that a pop removes."""
    ended: int = NEVER
    """When it was acknowledged."""
    is_refused: bool = False
    """Whether it is known to have no effect."""


class CollectionHistory:
    """The calls on one key, in the order in which they began."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.calls: list[CollectionCall] = []

    def _calls(self, action: _Action) -> Iterator[CollectionCall]:
        return (call for call in self.calls if call.action == action and not call.is_refused)

    def check(self, *, is_queue: bool) -> None:
        """Raises `HistoryError` if a member is invented, lost, popped twice, or reappears."""
        adds = {member: call for call in self._calls("add") for member in call.members}
        pops: dict[int, CollectionCall] = {}
        for call in (*self._calls("pop"), *self._calls("read")):
            self._require(len({*call.members}) == len(call.members), "a member is repeated", call)
            for member in call.members:
                is_added = member in adds and adds[member].begun < call.ended
                self._require(is_added, f"{member} was never added", call)
                if call.action == "pop":
                    is_first = pops.setdefault(member, call) is call
                    self._require(is_first, f"{member} was popped twice", call)
            if is_queue:
                self._check_order(call, adds)
        gone_at = {member: call.ended for member, call in pops.items()}
        for call in self._calls("read"):
            if call.ended == NEVER:
                continue
            for member in call.members:
                self._require(call.begun < gone_at.get(member, NEVER), f"{member} is back", call)
            added = {member for member, add in adds.items() if add.ended <= call.begun}
            missing = added.difference(call.members)
            self._check_missing(call, missing)
            for member in missing:
                gone_at[member] = min(call.ended, gone_at.get(member, NEVER))

    def _check_missing(self, read: CollectionCall, missing: set[int]) -> None:
        removals = [*self._calls("pop"), *self._calls("expire")]
        removals = [call for call in removals if call.begun < read.ended]
        lost = missing.difference(*(call.members for call in removals))
        unanswered = sum(call.count for call in removals if call.ended == NEVER)
        self._require(len(lost) <= unanswered, f"members are lost among {sorted(lost)}", read)

    def _check_order(self, call: CollectionCall, adds: dict[int, CollectionCall]) -> None:
        latest, before = 0, None
        for member in call.members:
            add = adds[member]
            follows = before is None or adds[before] is not add or member == before + 1
            self._require(follows and add.ended > latest, f"{member} was overtaken", call)
            latest, before = max(latest, add.begun), member

    def _require(self, holds: object, problem: str, call: CollectionCall) -> None:
        if not holds:
            raise HistoryError(f"{self.key}: {problem}, by the {call.action} at {call.begun} us")


# ---------------------------------------------------------------------- the clients

_CLIENTS = 3

_DATABASE = 1
"""Snapshots reach this database late, so its keys change while a snapshot is under way."""
_PAUSE_US = 80_000
_LIMIT_PAUSE_US = 500_000
_RECONNECTS = 0.05
_TRANSACTIONS = 0.2
_CALLS_ON_OLD_KEYS = 0.2
_COUNTS = (1, 1, 2, 3, 8, 40)
_KEYS_LAST_US = 4_000_000
"""After this time clients switch to new keys: each pop without a reply could hide a loss."""
_REFUSALS = frozenset({"NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "OOM"})


class _CollectionType(NamedTuple):
    """The command templates for one data type."""

    add: str
    member: str
    """Formats one member, given its text and its number."""
    pop: str
    read: str


_TYPES = {
    "list": _CollectionType("RPUSH", "{0}", "LPOP", "LRANGE {} 0 -1"),
    "hash": _CollectionType("HSET", "{0} value", "", "HKEYS {}"),
    "set": _CollectionType("SADD", "{0}", "SPOP", "SMEMBERS {}"),
    "zset": _CollectionType("ZADD", "{1}.5 {0}", "ZPOPMIN", "ZRANGE {} 0 -1"),
}


class _KeySize(NamedTuple):
    """The lengths between which a key alternates, and the number of digits in its members."""

    long: int
    short: int
    digits: int = 1


_STEADY_SIZES = tuple(_KeySize(length, length) for length in (1, 32, 128))
_CROSSING_SIZES = (_KeySize(520, 440), _KeySize(135, 105, digits=250))
"""A collection is unpacked above 512 members or 32 KiB, and packed again at 7/8 of that."""
_OLD_SIZES = (
    *(_KeySize(length, length) for length in (32, 33, 512, 513)),
    *(_KeySize(520, length) for length in (256, 257, 448, 449)),
    *(_KeySize(135, length, digits=250) for length in (60, 105, 120, 135)),
)
"""An old key grows and shrinks once, and ends on either side of some level's threshold."""
_OLD_LIST_SIZES = (_KeySize(1_100, 1_000), _KeySize(20, 18, digits=2_500))
_OLD_EXPIRING_SIZES = (_KeySize(12, 8), _KeySize(250, 240), _KeySize(520, 440))
_OLD_TTLS_MS = (500, 1_500, 3_000, 3_600_000)
"""Fields expire before the level is raised, afterwards, or not during the run."""


class _SharedKey:
    """A key, with its members as of the last read."""

    def __init__(self, kind: str, name: str, size: _KeySize, *, ttl_ms: int = 0) -> None:
        self.kind = kind
        self.name = name
        self.size = size
        self.ttl_ms = ttl_ms
        """The time to live of the fields by which an old hash shrinks."""
        self.wanted_length = size.long
        self.expected_length = 0
        """The length at the last read, adjusted for the calls that have begun since."""
        self.history = CollectionHistory(name)
        self.seen: list[int] = []

    def words(self, members: list[int]) -> list[str]:
        return [str(member).zfill(self.size.digits) for member in members]


class CollectionWorkload(Workload):
    name = "collections"

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options)
        self.clients["maxmemory"] = self.scripted(self._limit_memory)
        self.clients |= {f"collections-{n}": self.scripted(self._work) for n in range(_CLIENTS)}
        self._limits = ("0", "1gb", "1gb", "1gb", *("10kb", "100kb") * options.may_fill_memory)
        self._keys: dict[str, _SharedKey] = {}
        self._next_member = 0
        self._unfilled: list[_SharedKey] = []
        self._reused: list[_SharedKey] = []
        """The old keys that clients change at the latest level."""
        if options.upgrade:
            self.clients["idle-collections"] = self.scripted(self._fill_old_keys)
            draw = self.rng.choice
            self._unfilled = [
                *(_SharedKey(kind, f"{kind}-old", draw(_OLD_SIZES)) for kind in _TYPES),
                _SharedKey("list", "list-long", draw(_OLD_LIST_SIZES)),
                _SharedKey(
                    "hash", "hash-ttl", draw(_OLD_EXPIRING_SIZES), ttl_ms=draw(_OLD_TTLS_MS)
                ),
            ]
            self._reused = self.rng.sample(self._unfilled, len(self._unfilled) // 2)
            self._keys = {key.name: key for key in self._unfilled}

    def _fill_old_keys(self, _address: str) -> Script:
        """Fills each old key as early as possible, and retries only if the key is missing."""
        if self._unfilled and (yield [f"SELECT {_DATABASE}"]) == [b"OK"]:
            replies = yield [f"EXISTS {key.name}" for key in self._unfilled]
            if any(isinstance(reply, ErrorReply) for reply in replies):
                return
            keys = [key for key, exists in zip(self._unfilled, replies, strict=True) if not exists]
            self._unfilled = keys
            if steps := [(key, *step) for key in keys for step in self._begin_filling(key)]:
                replies = yield [line for _, _, line in steps]
                for (key, call, _), reply in zip(steps, replies, strict=True):
                    self._end_call(key, call, reply)
                if self._level < LEVELS.highest and all(c.ended != NEVER for _, c, _ in steps):
                    self._count_old_keys(keys)
        yield _LIMIT_PAUSE_US

    def _begin_filling(self, key: _SharedKey) -> Iterator[tuple[CollectionCall, str]]:
        call, line = self._begin_add(key, key.size.long)
        yield call, line
        if surplus := call.members[key.size.short :]:
            if _TYPES[key.kind].pop:
                yield self._begin_pop(key, len(surplus))
            else:
                yield self._begin_expiry(key, surplus, key.ttl_ms)

    def _count_old_keys(self, keys: list[_SharedKey]) -> None:
        prefix = f"from level {self._level}"
        self.counts[prefix] += len(keys)
        for key in keys:
            long, short, digits = key.size
            shape = f"{long} to {short}" + f" of {digits} B" * (digits > 1)
            self.counts[f"{prefix}, {'expiring fields' if key.ttl_ms else shape}"] += 1

    @property
    def _level(self) -> int:
        nodes = [server.node for server in self.cluster.in_use if server.node is not None]
        return max((node.state.level for node in nodes), default=LEVELS.highest)

    def _limit_memory(self, _address: str) -> Script:
        """Changes `maxmemory`. While there is a limit, the compared states include their sizes."""
        yield [f"CONFIG SET maxmemory {self.rng.choice(self._limits)}"]
        yield _LIMIT_PAUSE_US

    def _work(self, _address: str) -> Script:
        """Adds, removes and reads members, in pipelines and transactions."""
        rng = self.rng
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
        may_reuse = self._reused and self._level == LEVELS.highest
        if may_reuse and self.rng.random() < _CALLS_ON_OLD_KEYS:
            return self.rng.choice(self._reused)
        kind = self.rng.choice([*_TYPES])
        name = f"{kind}-{self.now // _KEYS_LAST_US}"
        if name not in self._keys:
            size = self.rng.choice((*_STEADY_SIZES, *_CROSSING_SIZES))
            self._keys[name] = _SharedKey(kind, name, size)
        return self._keys[name]

    def _begin_call(self, key: _SharedKey) -> tuple[CollectionCall, str]:
        rng, now, commands = self.rng, self.now, _TYPES[key.kind]
        count, lacking = rng.choice(_COUNTS), key.wanted_length - key.expected_length
        action = rng.choice(("read", "add", "remove", "add" if lacking > 0 else "remove"))
        if action == "add":
            return self._begin_add(key, max(count, lacking))
        if key.size in _CROSSING_SIZES:
            count = max(count, -lacking)
        if action == "read" or not key.seen:
            key.history.calls.append(call := CollectionCall("read", now))
            return call, commands.read.format(key.name)
        if commands.pop:
            return self._begin_pop(key, count)
        draw = rng.sample if max(_COUNTS) < count <= len(key.seen) else rng.choices
        return self._begin_expiry(key, draw(key.seen, k=count), rng.choice((0, 1, 50, 500)))

    def _begin_pop(self, key: _SharedKey, count: int) -> tuple[CollectionCall, str]:
        key.expected_length = max(0, key.expected_length - count)
        key.history.calls.append(call := CollectionCall("pop", self.now, count=count))
        return call, f"{_TYPES[key.kind].pop} {key.name} {count}"

    def _begin_expiry(
        self, key: _SharedKey, members: list[int], ttl_ms: int
    ) -> tuple[CollectionCall, str]:
        key.expected_length = max(0, key.expected_length - len(members))
        key.history.calls.append(call := CollectionCall("expire", self.now, members))
        fields = " ".join(key.words(members))
        return call, f"HPEXPIRE {key.name} {ttl_ms} FIELDS {len(members)} {fields}"

    def _begin_add(self, key: _SharedKey, count: int) -> tuple[CollectionCall, str]:
        commands, first = _TYPES[key.kind], self._next_member
        self._next_member += count
        key.expected_length += count
        call = CollectionCall("add", self.now, [*range(first, self._next_member)])
        key.history.calls.append(call)
        members = map(commands.member.format, key.words(call.members), call.members, strict=False)
        return call, " ".join([commands.add, key.name, *members])

    def _end_call(self, key: _SharedKey, call: CollectionCall, reply: ReceivedReply) -> None:
        if isinstance(reply, ErrorReply):
            call.is_refused = reply.code in _REFUSALS or self.is_too_early(reply.code)
            assert call.is_refused or reply.code in {"UNKNOWN", "EXECUTED"}, f"{key.name}: {reply}"
            self.counts["OOM"] += reply.code == "OOM"
            return
        call.ended = self.now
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
            key.seen, key.expected_length = call.members, len(call.members)
            self._reverse_at_limit(key)

    def _reverse_at_limit(self, key: _SharedKey) -> None:
        """Makes a key shrink once it is long, and grow once it is short again."""
        size, length = key.size, len(key.seen)
        if size.short < key.wanted_length <= length:
            key.wanted_length = size.short
            self.counts["grown beyond packing"] += 1
        elif length <= key.wanted_length < size.long:
            key.wanted_length = size.long
            self.counts["shrunk for packing"] += 1

    def check(self, node: Node) -> None:
        now = self.now + 1
        for key in self._keys.values():
            words = _TYPES[key.kind].read.format(key.name).encode().split()
            reply = node.state.query(read(*words, database=_DATABASE))
            key.seen = _numbers(reply.items if isinstance(reply, Shaped) else reply)
            key.history.calls.append(CollectionCall("read", now, key.seen, ended=now))
            key.history.check(is_queue=key.kind == "list")

    @property
    def memory_in_keys(self) -> int:
        """The memory allowance in keys. It is valid only after `check`."""
        return sum(20 + (2 + key.size.digits // 100) * len(key.seen) for key in self._keys.values())


def _numbers(reply: object, step: int = 1) -> list[int]:
    assert isinstance(reply, list), reply
    return [int(word) for word in reply[::step]]
