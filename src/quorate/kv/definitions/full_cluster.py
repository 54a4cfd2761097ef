"""Decides which writes fail with `OOM` when the data exceeds `maxmemory` (since level 8).

Producers must stop, but workers must still be able to drain their queues, and they add data before
they free any. Writes are therefore classified by what they do:

| a write that                                          | may add                              |
|-------------------------------------------------------|--------------------------------------|
| contains no command that adds data                    | whatever it needs                    |
| *returns* one of the `TakenJobs`, and is not a script | that job, while any room is left     |
| *takes* from a queue, or is a script with `allow-oom` | its kind's share of the `Reserve`    |
| only keeps *records*: fields, members and leases      | that share, limited by pop credit    |
| *produces* (any other write)                          | nothing                              |

`data.reserve` defines the `Reserve` (extra memory above `maxmemory`) and `TakenJobs` (the jobs most
recently taken from queues). Each pop grants temporary *pop credit*: room for a worker to record the
popped job.

A write's *kind* is the set of its write commands plus the prefix of its first key. The kind serves
to identify an application. A connection cannot do that: Celery pops a job on one connection and
records it on another.

A small write can make a collection outgrow its packed form, which multiplies the collection's size.
That growth is not the write's own, as long as it fits the separate account for `UNPACKING`.

A script or transaction is checked after it has run, by its net growth. A single command cannot be
rolled back, so it is checked before it runs.
"""

import re
from typing import Final
from zlib import crc32

from quorate.kv.data.database import Database
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.packing import KEY_BYTES
from quorate.kv.data.reserve import (
    LEAST_SHARE_BYTES,
    MAX_KEYS,
    MAX_SEARCHED,
    RETURNED,
    UNPACKING,
    UNREFUSED,
    kind_of_write,
    record_bytes,
    reserve_bytes,
)
from quorate.kv.errors import NoRoomError
from quorate.protocol.replies import NULL_ARRAY, Reply

_MOVES: Final = frozenset(["blmove", "brpoplpush", "lmove", "rpoplpush", "smove"])
"""Moves count as adding data only if they create a key, although most have the `denyoom` flag."""
_BLOCKING_POPS: Final = frozenset(["blmpop", "blpop", "brpop", "bzmpop", "bzpopmax", "bzpopmin"])
POPS: Final = _MOVES.union(
    _BLOCKING_POPS, ["lmpop", "lpop", "rpop", "spop", "xreadgroup", "zmpop", "zpopmax", "zpopmin"]
)
"""The commands that return elements to a client, unless they find none."""
REMOVALS_BY_VALUE: Final = frozenset(["lrem", "zrem"])
FROM_LISTS: Final = frozenset(["blmpop", "blpop", "brpop", "lmpop", "lpop", "lrem", "rpop"])
"""Commands that take elements from a list.

A list may contain duplicates, so only an id distinguishes a taken job from a newly produced one.
"""
_RETURNING: Final = frozenset(["hmset", "hset", "lpush", "rpush", "sadd", "xadd", "zadd"])
_TAKING: Final = POPS.union(REMOVALS_BY_VALUE, ["xack"])
_OF_CONSUMERS: Final = frozenset(["xautoclaim", "xclaim", "xgroup", "xreadgroup"])
"""Consumer group commands that add data but lack the `denyoom` flag."""
_ON_FIELDS: Final = frozenset(["hincrby", "hincrbyfloat", "hmset", "hset", "hsetnx"])
_ON_MEMBERS: Final = frozenset(["sadd", "zadd"])
_ON_COUNTERS: Final = frozenset(["decr", "decrby", "incr", "incrby"])
_EXPIRIES: Final = frozenset([b"EX", b"EXAT", b"PX", b"PXAT"])
_CONDITIONS: Final = frozenset([b"IFEQ", b"NX", b"XX"])
_PREFIX: Final = re.compile(rb"_?[A-Za-z]{1,32}[:._]")
_MAX_SET_ARGUMENTS: Final = 8
MAX_SHORT_BYTES: Final = 256
"""The longest string that can count as a record."""
MAX_REGISTRY_BYTES: Final = 256 * 1024
"""A single command that adds to a set or hash larger than this counts as producing."""


def has_found(reply: Reply) -> bool:
    """Whether the reply to a pop or removal says that there was an element."""
    return reply is not NULL_ARRAY and bool(reply)


class Admission:
    """Decides whether one write may add data, and how much.

    It is used for writes that start in a full cluster, or that are too large for the margin allowed
    above `maxmemory`.
    """

    def __init__(self, keyspace: Keyspace, *, is_transaction: bool) -> None:
        self._is_transaction = is_transaction
        self._keyspace = keyspace
        self._old_size = keyspace.size
        self.was_full = keyspace.is_full
        self.took_job = False
        """Whether the write has added to the `TakenJobs`."""
        self._returned: dict[bytes, int] = {}  # the room for each job, by its fingerprint
        self._names: set[str] = set()
        self._first_key = b""
        self._key_hashes: list[int] = []
        self._adds = self._takes = self._produces = False
        self._logs_event = self._creates_hash = False
        keyspace.admitted_size = self._old_size + max(
            reserve_bytes(keyspace.max_memory), self._room_in_margin
        )

    def begin_call(
        self,
        name: str,
        arguments: list[bytes],
        database: Database,
        *,
        may_add_data: bool,
        is_scripted: bool,
    ) -> None:
        """Classifies a write command. Call it before each one; see `Command` and `Context`.

        A command outside a script or transaction is either rejected here, or given a limit that
        `Context.check_growth` enforces.
        """
        self._names.add(name)
        key = _key_of(name, arguments)
        self._first_key = self._first_key or key
        if len(self._key_hashes) < MAX_KEYS:
            self._key_hashes.append(crc32(key))
        if name in _RETURNING and not is_scripted:
            self._find_returned(arguments)
        if name in _MOVES:
            self._adds |= _creates_destination(arguments, database)
        elif name in _OF_CONSUMERS:
            self._adds = self._takes = True
        elif may_add_data:
            self._adds = True
            if name in _ON_FIELDS:
                self._creates_hash = self._creates_hash or database.size_of(key) is None
            elif name == "xadd" and is_scripted:
                self._logs_event = True  # a record too, unless it announces a new job
            elif name not in _ON_MEMBERS and not _is_short_record(name, arguments, database):
                self._produces = True
        if self._adds and not is_scripted and not self._is_transaction:
            self._admit_single(name, arguments, database)

    def _find_returned(self, arguments: list[bytes]) -> None:
        taken = self._keyspace.reserve.taken
        for value in arguments[2:MAX_SEARCHED]:
            job = taken.fingerprint(value)
            if taken.has(job):
                self._returned[job] = record_bytes(len(value))

    def _admit_single(self, name: str, arguments: list[bytes], database: Database) -> None:
        if name in _MOVES:
            self._takes = True
            if self._room < KEY_BYTES + len(arguments[2]):
                raise NoRoomError
            return
        self._produces |= not self._takes and not _is_single_record(name, arguments, database)
        returns = bool(self._returned) and sum(map(len, arguments)) <= self._room_for_returned
        if self._produces and self.was_full and not returns:
            raise NoRoomError
        self._keyspace.admitted_size = self._old_size + self._room

    def end_call(self, name: str, reply: Reply) -> None:
        """Records whether a write command took an element. Call it after the command succeeds."""
        if name in _TAKING and has_found(reply):
            self._takes = True

    def check_unpacking(self, growth: int) -> None:
        """Raises `NoRoomError` unless the growth fits the account for that, or the write's own."""
        if growth > self._room_for_unpacking:
            self._adds = True
            self._takes |= not _MOVES.isdisjoint(self._names)
            if growth > self._room:
                raise NoRoomError

    def note_allow_oom(self) -> None:
        self._takes = True

    def end_script(self) -> None:
        """Raises `NoRoomError` if the script must be rolled back.

        A script inside a transaction is not checked here; the transaction is checked as a whole.
        """
        if not self._is_transaction and not self.admits_result():
            raise NoRoomError

    def admits_result(self) -> bool:
        """Whether the script or transaction that has just run may keep its changes."""
        growth = self._growth
        return growth <= 0 or not self._adds or growth <= self._room

    def settle(self) -> None:
        """Charges the reserve for the bytes that the write added, or credits those it freed."""
        keyspace, growth, unpacking = self._keyspace, self._growth, self._excused_bytes
        keyspace.admitted_size = 0
        if growth <= 0:
            keyspace.repay(-growth, self._key_hashes, took_job=self.took_job)
        elif self.was_full:
            for job in self._returned:
                keyspace.reserve.taken.remove(job)
            kind = RETURNED if growth <= self._room_for_returned else self._kind
            keyspace.reserve.lend(growth, kind, self._key_hashes if self._adds else [])
        if unpacking and keyspace.is_full:
            keyspace.reserve.lend(unpacking, UNPACKING, self._key_hashes)

    @property
    def _room_for_unpacking(self) -> int:
        """How many more bytes the write may add by unpacking; negative if it has exceeded that."""
        keyspace, limit = self._keyspace, self._keyspace.max_memory
        room = keyspace.reserve.room_for(
            UNPACKING, most_debt=reserve_bytes(limit), max_memory=limit
        )
        return room - keyspace.unpacked_bytes

    @property
    def _excused_bytes(self) -> int:
        """The part of the write's unpacking that fits the account for `UNPACKING`."""
        unpacked = self._keyspace.unpacked_bytes
        return unpacked + min(0, self._room_for_unpacking) if unpacked else 0

    @property
    def _growth(self) -> int:
        return self._keyspace.written_size - self._old_size - self._excused_bytes

    @property
    def _kind(self) -> int:
        if not self._adds:
            return UNREFUSED
        commands = f"{self._takes} {' '.join(sorted(self._names))}".encode()
        prefix = _PREFIX.match(self._first_key)
        return kind_of_write(commands, b"" if prefix is None else prefix[0])

    @property
    def _room_in_margin(self) -> int:
        return 0 if self.was_full else self._keyspace.greatest_size - self._old_size

    @property
    def _room(self) -> int:
        """How many bytes the write may add."""
        return max(self._room_in_margin, self._room_for_returned, self._share)

    @property
    def _room_for_returned(self) -> int:
        """The bytes available for returned jobs.

        Rejecting the write would lose these jobs, so they may also use what is left of the margin.
        They cannot use the memory for rollback, which also holds a running snapshot's old values.
        """
        if not self._returned:
            return 0
        keyspace, limit = self._keyspace, self._keyspace.max_memory
        with_margin = keyspace.greatest_size + reserve_bytes(limit) - self._old_size
        free = max(keyspace.reserve.free_bytes(limit), with_margin)
        unpacking = keyspace.unpacked_bytes - self._excused_bytes
        return min(free, sum(self._returned.values()) + unpacking)

    @property
    def _share(self) -> int:
        reserve, limit = self._keyspace.reserve, self._keyspace.max_memory
        if self._takes:
            most_debt = reserve_bytes(limit)
        elif self._produces or (self._logs_event and self._creates_hash):
            return 0
        else:
            most_debt = LEAST_SHARE_BYTES + reserve.pop_credit(self._keyspace.clock.now_ms)
        return reserve.room_for(self._kind, most_debt=most_debt, max_memory=limit)


def _key_of(name: str, arguments: list[bytes]) -> bytes:
    """Guesses a call's key. A wrong guess only affects which account is credited first."""
    if len(arguments) < 2:
        return b""
    return arguments[-2] if name == "xreadgroup" else arguments[1]


def _creates_destination(arguments: list[bytes], database: Database) -> bool:
    """Whether the source of a move exists, and its destination does not."""
    return [database.size_of(key) is None for key in arguments[1:3]] == [False, True]


def _has_option(arguments: list[bytes], options: frozenset[bytes]) -> bool:
    return any(each[:5].upper() in options for each in arguments[3:_MAX_SET_ARGUMENTS])


def _is_short_record(name: str, arguments: list[bytes], database: Database) -> bool:
    """Whether a call sets a lease, or updates a counter or a position."""
    is_short = name == "set" and len(arguments) > 2 and len(arguments[2]) <= MAX_SHORT_BYTES
    if is_short and _has_option(arguments, _EXPIRIES):
        return True
    is_update = is_short or name in _ON_COUNTERS
    return is_update and database.size_of(_key_of(name, arguments)) is not None


def _is_single_record(name: str, arguments: list[bytes], database: Database) -> bool:
    """Whether a standalone command counts as a record.

    It does if it is a conditional `SET`, adds to a new or small set, or updates an existing small
    hash.
    """
    if name == "set":
        return _has_option(arguments, _CONDITIONS)
    if name != "sadd" and name not in _ON_FIELDS:
        return False
    size = database.size_of(_key_of(name, arguments))
    return name == "sadd" if size is None else size <= MAX_REGISTRY_BYTES
