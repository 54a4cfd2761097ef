"""Writes of every kind that a log can hold, drawn from a seed and encoded as nodes encode them."""

from zlib import crc32

from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call, first_calls, first_stream_calls

from quorate.kv.acl.user_changes import DeleteUsers, SetAdmin, SetUser
from quorate.kv.acl.users import DEFAULT_ID, hash_password
from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from quorate.kv.data.settings import EvictionPolicy
from quorate.kv.definitions.demand import Side
from quorate.kv.formats.entries import (
    Attempt,
    ChangeSettings,
    LoggedTransaction,
    MarkReads,
    ProposeMaxMemory,
    PutBack,
    SetMaxMemory,
    Shrink,
    Watched,
    encode_request,
)
from quorate.kv.formats.subscriptions import (
    CountNamedSubscribers,
    CountSubscribers,
    DropSubscribers,
    NamedChange,
)
from quorate.kv.writes import encode_write

FIRST_CALLS = [*first_calls(), *first_stream_calls()]
KEYS = sorted({word for words in FIRST_CALLS for word in words if b":" in word})
READS = [command for command in COMMANDS.values() if not command.is_write]
_WRITES = [command for command in COMMANDS.values() if command.is_write]
_FREQUENT = [
    *(command for command in _WRITES if command.level >= 7),
    *(COMMANDS[name] for name in (b"SET", b"DEL", b"MSET", b"PEXPIRE", b"HPEXPIRE")),
]
_WAITING = [command for command in COMMANDS.values() if command.waits_for is not None]
_RARELY_RIGHT = (
    b"RESTORE KEY 3 string 1 value REPLACE",
    b"RESTORE KEY 0 list 1 \x91\xc4\x01a REPLACE",
    b"SET KEY 1 IFNE 2",
    b"XGROUP CREATE KEY 1 $ MKSTREAM",
    b"XGROUP SETID stream:32 1 0",
    b"XREADGROUP GROUP 1 0 COUNT 2 STREAMS stream:32 >",
    b"XCLAIM stream:32 1 0 0 1 2 31 FORCE",
    b"XAUTOCLAIM stream:32 1 0 1 0 COUNT 3",
    b"SORT set:140 BY nosort LIMIT 0 40 STORE KEY",
    b"COPY hash:140 KEY REPLACE",
    b"SCRIPT FLUSH",
    b"QUORATE.FEED ADD quorate:feed:cached cached: 5",
    b"QUORATE.FEED DEL quorate:feed:cached",
    b"XGROUP CREATE quorate:feed:s 1 0",
    b"XREADGROUP GROUP 1 0 STREAMS quorate:feed:s >",
)
"""Calls that are seldom valid when they are drawn from their syntax."""
_TOPICS = (
    *(CHANNEL + b"1", SHARD_CHANNEL + b"1", CHANNEL + b"__keyevent@0__:evicted"),
    *(PATTERN + b"*", PATTERN + b"__keyspace@?__:*1*", PATTERN + b"__keyevent@0__:ex*"),
)
_RULES = ([b"on", b"+@all", b"~*"], [b"on", b"+@all", b"~*:2", b"&1"])
"""The first lacks only channels, which has a check of its own."""
_SCRIPT = b"""
local replies, at = {math.random(1000)}, 1
while ARGV[at] do
  replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
return replies
"""
_LIMITS = (
    [b"SRANDMEMBER", b"set:32", b"-10000000000"],  # the ceiling on work
    [b"SETRANGE", b"padded", b"1100000", b"x"],  # the margin of `maxmemory`, unless keys go
)


def draw_words(rng, commands, now_ms):
    """Returns a call of one of these commands."""
    return draw_call(Choices(rng.randbytes(rng.choice((6, 100)))), rng.choice(commands), now_ms)


def draw_settings(rng):
    """Returns settings under which the keys of `FIRST_CALLS` just fit, or do not."""
    texts = {
        "maxmemory": rng.choice(("0", "150kb", "150kb", "300kb", "300kb")),
        "maxmemory-policy": str(rng.choice([*EvictionPolicy])),
        "notify-keyspace-events": rng.choice(("", "Egxe", "KEA", "KEAn")),
    }
    return ChangeSettings(DEFAULT_ID, texts)


def draw_write(rng, index, now_ms):
    """Returns an encoded write for the entry with this index."""
    database, user = rng.choice((0, 0, 0, 0, 1)), rng.choice(("", "", "", "", "1"))
    kind = rng.randrange(20)
    if kind < 14:
        words = _draw_script(rng, now_ms) if kind < 2 else _draw_call(rng, now_ms)
        if words[0] == b"MSET" and len(words) % 2 == 0:
            words.append(b"1")  # a node refuses a key without a value
        return encode_write(COMMANDS[words[0]], words, database, user)
    if kind < 16:
        watched = [Watched(0, rng.choice(KEYS), max(0, index - 3), existed=True)]
        calls = [(database, words) for words in _draw_calls(rng, now_ms)]
        calls += [(0, _draw_script(rng, now_ms))] * rng.randrange(2)
        return encode_request(LoggedTransaction(user, watched * rng.randrange(2), calls))
    if kind < 17:
        return encode_request(Attempt(1, database, user, draw_words(rng, _WAITING, now_ms)))
    return encode_request(rng.choice(writes_of_nodes(rng, index)))


def writes_of_nodes(rng, index):
    """Returns one write of each kind that is no call of a command."""
    node, counts = rng.randrange(1, 3), {topic: rng.randrange(3) for topic in _TOPICS}
    name, serial = rng.choice((b"a", b"b")), rng.randrange(3)
    changes = [NamedChange(name, serial, topic, rng.random() < 0.7) for topic in _TOPICS]
    return [
        PutBack(0, rng.choice((b"list:2", b"list:0")), Side.LEFT, [b"1", b"2"], []),
        PutBack(0, b"zset:32", Side.BY_SCORE, [b"40"], [1.5]),
        MarkReads([crc32(key) for key in rng.sample(KEYS, 10)]),
        Shrink(),
        CountSubscribers(node, b"%d" % index, rng.random() < 0.3, counts),
        CountNamedSubscribers(node, b"", rng.random() < 0.3, {}, changes, [b"a"] * (serial // 2)),
        DropSubscribers(node * rng.randrange(2), index - rng.randrange(20)),
        draw_settings(rng),
        SetMaxMemory(DEFAULT_ID, 200_000),
        ProposeMaxMemory(250_000),
        SetUser(DEFAULT_ID, b"ann", rng.choice(_RULES)),
        DeleteUsers(DEFAULT_ID, [b"bob"]),
        SetAdmin(hash_password(b"secret"), resets=False)
        if rng.random() < 0.05
        else SetUser(DEFAULT_ID, b"default", [b"nopass"]),
    ]


def _draw_call(rng, now_ms):
    kind = rng.randrange(10)
    if kind < 1:
        return rng.choice(FIRST_CALLS)  # in place of keys that were evicted
    if kind < 4:
        key = rng.choice((rng.choice(KEYS), b"cached:%d" % rng.randrange(100)))
        expiry = rng.choice(([], [], [b"PX", b"3"], [b"PX", b"90000"]))
        return [b"SET", key, bytes(rng.choice((1, 500, 9_000, 9_000, 70_000))), *expiry]
    if kind < 5:
        return rng.choice(_RARELY_RIGHT).replace(b"KEY", rng.choice(KEYS)).split()
    return draw_words(rng, _FREQUENT if kind < 8 else _WRITES, now_ms)


def _draw_calls(rng, now_ms):
    calls = [_draw_call(rng, now_ms), draw_words(rng, READS, now_ms), _draw_call(rng, now_ms)]
    return [*calls, rng.choice(_LIMITS)] if rng.random() < 0.2 else calls


def _draw_script(rng, now_ms):
    calls = _draw_calls(rng, now_ms)
    return [b"EVAL", _SCRIPT, b"0", *(w for words in calls for w in (b"%d" % len(words), *words))]
