"""The data and the commands of `benchmarks.sizes.long_commands`.

Data and commands are functions of a size, `n`. The cases of a group run in their order on one copy
of its data, so those that remove much of it come last. The key `out` is removed after each case.
"""

import json
import random
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from benchmarks.harness.collection_data import adding, filling, member

Words = list[bytes]
Commands = Callable[[int], Iterable[Words]]

MIB = 1024 * 1024
_PER_COMMAND = 500


def _unchanged(reply: Any) -> object:  # noqa: ANN401 - any reply
    return reply


class Case(NamedTuple):
    """Commands that are sent whole before a reply is read.

    Attributes:
        name: in the table.
        commands: see above.
        compared: returns the part of a reply that has to equal that of Redis.
    """

    name: str
    commands: Commands
    compared: Callable[[Any], object] = _unchanged


class Group(NamedTuple):
    """Cases with common data.

    Attributes:
        size: the large `n`; the usual one is a tenth of it.
        unit: what `n` counts.
        data: the commands that write it.
        cases: see above.
    """

    size: int
    unit: str
    data: Commands
    cases: list[Case]


def _words(text: str) -> Words:
    return text.encode().split()


def _line(text: str, compared: Callable[[Any], object] = _unchanged) -> Case:
    """Returns the case of one command, in which the words `n` and `n/2` stand for numbers."""

    def commands(n: int) -> list[Words]:
        numbers = {b"n": b"%d" % n, b"n/2": b"%d" % (n // 2)}
        return [[numbers.get(word, word) for word in _words(text)]]

    return Case(f"`{text}`", commands, compared)


def _script(name: str, source: str, keys: str) -> Case:
    command = [b"EVAL", source.encode(), b"%d" % len(keys.split()), *_words(keys)]
    return Case(f"script: {name}", lambda _: [command])


def _parts(n: int, size: int = _PER_COMMAND) -> Iterator[range]:
    return (range(first, min(first + size, n)) for first in range(0, n, size))


def _noise(length: int, seed: int = 0) -> bytes:
    return random.Random(seed).randbytes(length)


# --------------------------------------------------------------------- keys and strings


def _mset(numbers: Iterable[int]) -> Words:
    return [b"MSET", *(word for number in numbers for word in (member(number), b"%d" % number))]


def _with_keys(name: bytes) -> Commands:
    return lambda n: [[name, *map(member, range(n // 2))]]


_KEYS = Group(
    2_000_000,
    "keys",
    lambda n: map(_mset, _parts(n)),
    [
        _line("KEYS *", sorted),
        _line("KEYS member:00001*", sorted),
        _line("KEYS *1*2*3", sorted),
        Case(
            "`SCAN 0 COUNT n/4`",
            lambda n: [_words(f"SCAN 0 COUNT {n // 4}")],
            lambda reply: round(len(reply[1]), -2),  # their orders differ, and `COUNT` is a hint
        ),
        Case("`MGET` of n/2 keys", _with_keys(b"MGET")),
        Case("`MSET` of n/4 keys", lambda n: [_mset(range(n // 4))]),
        Case("`DEL` of n/2 keys", _with_keys(b"DEL")),
        _line("FLUSHALL"),
    ],
)

_STRINGS = Group(
    64 * MIB,
    "bytes",
    lambda n: ([b"APPEND", b"text", _noise(len(part), part.start)] for part in _parts(n, 8 * MIB)),
    [
        _line("GET text"),
        _line("BITCOUNT text"),
        _line("BITOP XOR out text text"),
        Case("`SETBIT out 8n-1 1`", lambda n: [_words(f"SETBIT out {8 * n - 1} 1")]),
        Case(
            "`APPEND` of n bytes, 1 MiB at a time",
            lambda n: ([b"APPEND", b"out", _noise(len(part))] for part in _parts(n, MIB)),
        ),
        Case("`SETRANGE text n/2 word`", lambda n: [_words(f"SETRANGE text {n // 2} word")]),
    ],
)

_LETTERS = Group(
    5_000,
    "bytes",
    lambda n: [_words(f"MSET one {_noise(n // 2, 1).hex()} two {_noise(n // 2, 2).hex()}")],
    [_line("LCS one two")],
)

_COUNTERS = Group(
    1_000,
    "counters",
    lambda n: (
        [b"PFADD", member(key), *(b"%d" % (100 * key + item) for item in range(200))]
        for key in range(n)
    ),
    [Case("`PFCOUNT` of n keys", lambda n: [[b"PFCOUNT", *map(member, range(n))]])],
)

# --------------------------------------------------------------------- collections

_LISTS = Group(
    1_000_000,
    "members",
    lambda n: filling("list", b"list", n),
    [
        _line("LRANGE list 0 -1"),
        _line("SORT list ALPHA DESC STORE out"),
        _line("LREM list 0 member:000000007"),
        _line("LPOP list n/2"),
    ],
)

_HASHES = Group(
    1_000_000,
    "fields",
    lambda n: filling("hash", b"hash", n),
    [_line("HGETALL hash", sorted), _line("COPY hash out")],
)

_SETS = Group(
    1_000_000,
    "members",
    lambda n: [*filling("set", b"set", n), *filling("set", b"tenth", n // 10)],
    [
        _line("SMEMBERS set", sorted),
        _line("SUNIONSTORE out set tenth"),
        _line("SINTER set tenth", sorted),
        _line("SPOP set n/2", len),
    ],
)

_SORTED_SETS = Group(
    1_000_000,
    "members",
    lambda n: [*filling("zset", b"zset", n), *filling("zset", b"tenth", n // 10)],
    [
        _line("ZRANGE zset 0 -1 WITHSCORES"),
        _line("ZUNIONSTORE out 2 zset tenth"),
        Case("`ZADD` of n/4 members", lambda n: [adding("zset", b"out", range(n // 4))]),
        _line("ZREMRANGEBYSCORE zset 0 n/2"),
    ],
)


def _places(n: int) -> Iterator[Words]:
    draw = random.Random(0).uniform
    for part in _parts(n):
        places = (f"{draw(13, 14):.6f} {draw(52, 53):.6f} place:{number}" for number in part)
        yield _words(f"GEOADD places {' '.join(places)}")


_PLACES = Group(
    200_000,
    "places",
    _places,
    [_line("GEOSEARCH places FROMLONLAT 13.5 52.5 BYRADIUS 40 km ASC", sorted)],
)

# --------------------------------------------------------------------- transactions and scripts

_TRANSACTIONS = Group(
    200_000,
    "commands",
    lambda _: [],
    [
        Case(
            "transaction of n `SET`",
            lambda n: [[b"MULTI"], *([b"SET", member(k), b"value"] for k in range(n)), [b"EXEC"]],
        )
    ],
)

_PIPELINES = Group(
    10_000,
    "pairs",
    lambda _: [[b"SET", b"page", _noise(100_000)]],
    [
        Case(
            "whole pipeline of n `SET` of 2 KB and `GET` of 100 KB",
            lambda n: [[b"SET", b"out", _noise(2_000)], [b"GET", b"page"]] * n,
        )
    ],
)

_TAKE_JOB = """
local text = redis.call('LPOP', KEYS[1])
local job = cjson.decode(text)
job.attempts = job.attempts + 1
redis.call('ZADD', KEYS[2], 90, cjson.encode(job))
return text
"""


def _large_job(n: int) -> list[Words]:
    row = 'i:%d;a:2:{s:2:"id";i:7;s:5:"email";s:16:"user@example.org";}'
    rows = "".join(row % number for number in range(n // len(row)))
    return [[b"RPUSH", b"queue", json.dumps({"attempts": 0, "rows": rows[:n]}).encode()]]


_LARGE_JOBS = Group(
    3_000_000,
    "bytes",
    _large_job,
    [_script("take a large job, as Laravel does", _TAKE_JOB, "queue out")],
)

MOVE_DUE_JOBS = """
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', '+inf')
redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #due - 1)
for first = 1, #due, 100 do
    local last = math.min(first + 99, #due)
    redis.call('RPUSH', KEYS[2], unpack(due, first, last))
    for _ = first, last do redis.call('RPUSH', KEYS[3], 1) end
end
return #due
"""
_PROMOTE_JOBS = """
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', '+inf')
for first = 1, #due, 1000 do
    redis.call('ZREM', KEYS[1], unpack(due, first, math.min(first + 999, #due)))
end
for _, id in ipairs(due) do
    local job = 'job:' .. id
    local priority = tonumber(redis.call('HGET', job, 'priority')) or 0
    if priority == 0 then redis.call('LPUSH', KEYS[2], id) end
    redis.call('RPUSH', KEYS[3], 'waiting ' .. id)
    redis.call('HSET', job, 'delay', 0)
end
return #due
"""


def _due_jobs(n: int) -> Iterator[Words]:
    for part in _parts(n):
        yield [b"ZADD", b"later", *(w for k in part for w in (b"%d" % k, member(k) + b"x" * 400))]
        yield adding("zset", b"delayed", part)
        yield from ([b"HSET", b"job:" + member(k), b"priority", b"0", b"delay", b"9"] for k in part)


_DUE_JOBS = Group(
    20_000,
    "jobs",
    _due_jobs,
    [
        _script("move due jobs, as Laravel does", MOVE_DUE_JOBS, "later out notes"),
        _script("promote due jobs, as BullMQ does", _PROMOTE_JOBS, "delayed out events"),
    ],
)

GROUPS = [
    _KEYS,
    _STRINGS,
    _LETTERS,
    _COUNTERS,
    _LISTS,
    _HASHES,
    _SETS,
    _SORTED_SETS,
    _PLACES,
    _TRANSACTIONS,
    _PIPELINES,
    _LARGE_JOBS,
    _DUE_JOBS,
]
