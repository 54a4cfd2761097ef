"""Seeded commands, transactions and scripts of all families, with large values, counts and offsets.

A step is a list of calls that are sent together. Nothing expires during a run, so that the state
does not change by itself.
"""

import re

from quorate.kv.catalogue import COMMANDS
from quorate.kv.definitions.arguments import KEYS, UNIX_TIMES

MIB = 2**20
_ADDING = {
    "list": (b"RPUSH", lambda _, member: [member]),
    "hash": (b"HSET", lambda number, member: [b"%d" % number, member]),
    "set": (b"SADD", lambda _, member: [member]),
    "sorted-set": (b"ZADD", lambda number, member: [b"%d" % number, member]),
    "geo": (b"GEOADD", lambda number, member: [b"0.%d" % number, b"1", member]),
    "hyperloglog": (b"PFADD", lambda _, member: [member]),
}
_FAMILIES = ("string", *_ADDING)
_DATA_COMMANDS = [
    command
    for command in COMMANDS.values()
    if not command.is_scripting and command.name not in {"flushall", "flushdb", "swapdb"}
]
_removes = re.compile("del$|unlink|pop|trim|remrange|^move|rename|^[pg]?(et)?set(ex)?$").search
_NUMBERS = (
    0,
    0,
    1,
    -1,
    -1,
    1000,
    -1000,
    10**5,
    -(10**5),
    3 * MIB,
    -3 * MIB,
    40 * MIB,
    2**28,
    2**32,
)
_BYTES = frozenset({"value", "element", "member", "field", "pivot"})
_WORDS = {
    name: words.encode().split()
    for names, words in {
        "db destination-db bit": "0 1",
        "cursor": "0",
        "pattern": "* *1* # string:0 string:* hash:0->1 *a*a*a*b",
        "min": "-inf 0",
        "max": "+inf 50000",
        "start": "0 0 1 -100000",
        "stop end": "-1 -1 100000 268435456",
        "longitude latitude": "0 1",
        "radius width height": "1 30000",
        "operation": "AND OR XOR NOT",
        "encoding": "u8 i64",
        "subcommand": "ENCODING USAGE",
        "seconds milliseconds": "1000000000",
        "timeout": "0.001",  # no other client would end the wait
    }.items()
    for name in names.split(" ")
}
_REPEATING = (
    b"local r for i = 1, ARGV[1] do r = redis.pcall(unpack(ARGV, 2)) end return r",
    b"local t = {} for i = 1, ARGV[1] do t[i] = redis.pcall(unpack(ARGV, 2)) end return t",
    b"for i = 1, ARGV[1] do redis.call(unpack(ARGV, 2)) end error('undone')",
    b"return #cjson.encode({redis.call(unpack(ARGV, 2))})",
    b"return #cmsgpack.pack(redis.call(unpack(ARGV, 2)))",
)
"""Scripts around a call: their arguments are a count, and the call."""
_ALLOCATING = (
    b"return string.rep('x', ARGV[1])",
    b"local s = 'x' while #s < 0 + ARGV[1] do s = s .. s end return #s",
    b"local t = {} for i = 1, ARGV[1] do t[i] = {i} end return t",
    b"local t = {} for i = 1, ARGV[1] do t['key' .. i] = i end return 1",
    b"local s, t = string.rep('x', 1e6), {} for i = 1, ARGV[1] do t[i] = s .. i end return #t",
    b"local s, t = string.rep('x', 1e6), {} for i = 1, ARGV[1] do t[i] = s end return t",
    b"local s, t = string.rep('x', 1e4), {} for i = 1, ARGV[1] do t[i] = s end table.concat(t)",
    b"return #string.gsub(string.rep('x', ARGV[1]), 'x', string.rep('y', 1000))",
    b"return #cjson.decode('[' .. string.rep('[],', ARGV[1]) .. '1]')",
    b"for i = 1, ARGV[1] do redis.call('SET', 'many:' .. i, string.rep('x', 500)) end",
    b"for i = 1, ARGV[1] do redis.call('COPY', 'set:0', 'set:1', 'REPLACE') end",
)
"""Their argument is a count."""


def draw_steps(rng, count, max_memory):
    """Yields steps that fill the keys of some families, then `count` steps on those families."""
    families = rng.sample([*_FAMILIES, "keys"], rng.choice((1, 1, 2, 4)))
    yield from _filling(rng, families, int(max_memory * rng.choice((0.3, 0.45, 0.9, 1.2))))
    groups = {
        "generic",
        *families,
        *(("string", "bitmap") if {"string", "keys"} & {*families} else ()),
    }
    commands = [command for command in _DATA_COMMANDS if command.group in groups]
    for number in range(count):
        # Steps that remove the data come late, or the others would find none.
        is_late = number >= count * 3 // 4
        yield _draw_step(rng, [c for c in commands if is_late or not _removes(c.name)])


def _filling(rng, families, size):
    for family in families:
        share, key = size // len(families), f"{family}:0".encode()
        if family == "string":
            yield [[b"SETRANGE", key, b"%d" % share, b"x"]]
            continue
        length = rng.choice((8, 100, 1000, 30_000, MIB))
        count = max(1, share // (length + 120))
        at_a_time = max(1, min(5000, MIB // length))
        for first in range(0, count, at_a_time):
            numbers = range(first, min(count, first + at_a_time))
            yield [_adding(family, key, numbers, length)]


def _adding(family, key, numbers, length):
    members = [(number, b"%0*d" % (length, number)) for number in numbers]
    if family == "keys":
        return [b"MSET", *(word for n, member in members for word in (b"string:%d" % n, member))]
    name, words_of = _ADDING[family]
    return [name, key, *(word for member in members for word in words_of(*member))]


def _draw_step(rng, commands):
    """Returns a command, a pipeline, a transaction or a script; now and then a snapshot."""
    call = _draw_call(rng, commands)
    times = min(rng.choice((2, 30, 1000)), 1 + 60 * MIB // sum(len(word) + 50 for word in call))
    match rng.randrange(20):
        case 0 | 1:
            return [call] * times
        case 2 | 3:
            return [[b"MULTI"], *[call] * times, [b"EXEC"]]
        case 4 | 5:
            return [[b"MULTI"], call, *(_draw_call(rng, commands) for _ in range(4)), [b"EXEC"]]
        case 6 | 7 | 8:
            return [[b"EVAL", rng.choice(_REPEATING), b"0", b"%d" % times, *call]]
        case 9:
            return [[b"EVAL", rng.choice(_ALLOCATING), b"0", b"%d" % abs(rng.choice(_NUMBERS))]]
        case 10:
            return [[b"BGSAVE", b"SCHEDULE"], call]
        case _:
            return [call]


def _draw_call(rng, commands):
    command = rng.choice(commands)
    words = [command.name.upper().encode()]
    repeats = rng.choice((1, 1, 2, 3, 100, 5000, 100_000))
    room = rng.choice((1000, MIB, 6 * MIB, 12 * MIB))

    def add(argument, count):
        if argument.is_optional and rng.randrange(2):
            return
        words.extend(argument.token.encode().split())
        times = repeats if argument.is_multiple and count == 1 else 1
        for _ in range(times):
            for part in [rng.choice(argument.parts)] if argument.is_choice else argument.parts:
                add(part, count * times)
            if argument.name and not argument.parts:
                words.append(
                    _draw_word(rng, command, argument.name, repeats, room // count // times)
                )

    for argument in command.syntax.arguments:
        add(argument, 1)
    return words


def _draw_word(rng, command, name, repeats, length):
    if name in KEYS:
        family = "string" if command.group == "bitmap" else command.group
        family = family if family in _FAMILIES else rng.choice(_FAMILIES)
        return f"{family}:{rng.choice((0, 1, 2) if 'dest' in name else (0, 0, 0, 1))}".encode()
    if name in {"numkeys", "numfields"}:
        return b"%d" % repeats
    if name in UNIX_TIMES:
        return b"%d" % (10**13 if "milli" in name else 10**10)
    if name in {"count", "offset", "limit"} and "rand" not in command.name:
        return b"%d" % abs(rng.choice(_NUMBERS))
    if name in {"min", "max"} and "lex" in command.name:
        return b"-" if name == "min" else b"+"
    if name in _WORDS:
        return rng.choice(_WORDS[name])
    if name in _BYTES and command.group != "bitmap":
        return b"%0*d" % (rng.choice((0, length)), rng.choice((1, rng.randrange(10**6))))
    return b"%d" % rng.choice(_NUMBERS)
