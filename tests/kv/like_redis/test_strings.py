"""Generated commands have the replies of an unmodified Redis, and leave the same data."""

import time

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import call, flat
from tests.kv.redis_server import VERSION, needs_redis
from tests.kv.server import Server

from quorate.kv.catalogue import COMMANDS
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import ErrorReply, SimpleString

pytestmark = [needs_redis(), pytest.mark.long]

FAR_S = 4_000_000_000
"""Seconds since 1970, in the year 2096."""

keys = st.sampled_from([b"a", b"b", b"c", b"hash"])
integers = st.sampled_from(
    [0, 1, -1, 2, 7, -3, 12, 100, -100, 2**63 - 1, -(2**63), 2**63, "x", "", "01", " 1", "+1"]
)
small = st.integers(-12, 40)
numbers = st.sampled_from(
    [
        *("0", "1.5", "-0.1", "3.0e3", "1e-5", ".5", "5.", "0.3", "1e17", "1e-30", "-1.5"),
        *("10.000000000000000000001", "123456789.123456789", "99999999999999999999"),
        *("x", "", "1 ", "1e"),
    ]
)
values = st.one_of(
    st.binary(max_size=12),
    st.sampled_from([b"0", b"5", b"-17", b"9223372036854775807", b"1.25", b"\xff\xff", b"\0\xf0"]),
    st.sampled_from([b"0.1", b"3", b"1e3"]),
)
expiry = st.one_of(
    st.just(()),
    st.just(("KEEPTTL",)),
    st.just(("PERSIST",)),
    st.tuples(st.just("EXAT"), st.sampled_from([FAR_S, 0, -1, 2**62])),
    st.tuples(st.just("PXAT"), st.just(FAR_S * 1000 + 5)),
    st.tuples(st.sampled_from(["EX", "px"]), st.sampled_from([10**7, 0, -5, 2**62, "x"])),
)
conditions = st.sampled_from([(), ("NX",), ("xx",), ("GET",), ("XX", "GET"), ("NX", "XX"), ("?",)])
flags = st.sampled_from([(), ("NX",), ("XX",), ("GT",), ("lt",), ("XX", "GT"), ("NX", "GT")])
simple_flags = st.sampled_from([(), ("NX",), ("XX",), ("XX", "NX")])
"""Without comparisons of two times that are equal but for the moment of the command."""
units = st.sampled_from([(), ("BYTE",), ("bit",), ("?",)])


pairs = st.lists(st.tuples(keys, values), min_size=1, max_size=3).map(
    lambda chosen: tuple(word for pair in chosen for word in pair)
)
fields = st.tuples(
    st.sampled_from(["u8", "i8", "u1", "i64", "u63", "i5", "u64", "x9", "i0"]),
    st.sampled_from([0, 3, 7, 8, 64, "#0", "#1", "#3", -1, "x", "#x"]),
)
field_operations = st.one_of(
    st.tuples(st.just("GET"), fields),
    st.tuples(st.sampled_from(["SET", "incrby"]), fields, integers),
    st.tuples(st.just("OVERFLOW"), st.sampled_from(["WRAP", "sat", "FAIL", "?"])),
    st.just(("SET", "u8")),
)
"""Operations of `BITFIELD`."""
databases = st.sampled_from([0, 1, 1, 16, "x"])
some_keys = st.lists(keys, min_size=1, max_size=3).map(tuple)
commands = st.one_of(
    call("SET", keys, values, conditions, expiry),
    call("SETNX", keys, values),
    call("SETEX", keys, st.sampled_from([10**7, 0, -1, "x"]), values),
    call("PSETEX", keys, st.sampled_from([10**10, 0, -1, 2**63 - 1]), values),
    call(st.sampled_from(["MSET", "MSETNX"]), pairs),
    call(st.sampled_from(["APPEND", "GETSET"]), keys, values),
    call("GETEX", keys, expiry),
    call(st.sampled_from(["GETDEL", "INCR", "DECR", "STRLEN", "GET", "PERSIST", "TYPE"]), keys),
    call(st.sampled_from(["INCRBY", "DECRBY"]), keys, integers),
    call("INCRBYFLOAT", keys, numbers),
    call(st.sampled_from(["GETRANGE", "SUBSTR"]), keys, small | integers, small | integers),
    call("SETRANGE", keys, small, values),
    call("GETBIT", keys, small | integers),
    call("SETBIT", keys, small | st.just("x"), st.sampled_from([0, 1, 2, "x"])),
    call("BITCOUNT", keys),
    call("BITCOUNT", keys, small),
    call("BITCOUNT", keys, small, small, units),
    call("BITPOS", keys, st.sampled_from([0, 1])),
    call("BITPOS", keys, st.sampled_from([0, 1, 2, "x"]), small),
    call("BITPOS", keys, st.sampled_from([0, 1]), small, small, units),
    call("BITOP", st.sampled_from(["AND", "or", "XOR", "NOT", "?"]), keys, some_keys),
    call(st.sampled_from(["DEL", "UNLINK", "EXISTS", "TOUCH"]), some_keys),
    call(st.sampled_from(["RENAME", "RENAMENX"]), keys, keys),
    call("EXPIRE", keys, st.sampled_from([10**7, 0, -1, 2**62, -(2**62)]), simple_flags),
    call("PEXPIRE", keys, st.sampled_from([10**10, 0, -(2**63), 2**63 - 1]), simple_flags),
    call("EXPIREAT", keys, st.sampled_from([FAR_S, FAR_S + 1, 0, 2**62]), flags),
    call("PEXPIREAT", keys, st.sampled_from([FAR_S * 1000, 0, 2**63 - 1]), flags),
    call(st.sampled_from(["TTL", "EXPIRETIME", "PEXPIRETIME"]), keys),
    call(
        st.sampled_from(["BITFIELD", "BITFIELD", "BITFIELD_RO"]),
        keys,
        st.lists(field_operations, max_size=4).map(flat),
    ),
    call("LCS", keys, keys),
    call("LCS", keys, keys, st.sampled_from([("LEN",), ("LEN", "IDX"), ("?",), ("MINMATCHLEN",)])),
    call("LCS", keys, keys, st.just("IDX"), st.sampled_from([(), ("WITHMATCHLEN",)])),
    call("LCS", keys, keys, st.just("IDX"), st.just("MINMATCHLEN"), st.integers(-1, 3)),
    call("COPY", keys, keys, st.sampled_from([(), ("REPLACE",), ("?",)])),
    call("COPY", keys, keys, st.just("DB"), databases, st.sampled_from([(), ("REPLACE",)])),
    call("MOVE", keys, databases),
    call("SWAPDB", st.just(0), st.just(1)),
    call("OBJECT", st.sampled_from(["ENCODING", "encoding", "?"]), keys),
    call("HSET", st.just("hash"), st.just("field"), values),
    call(st.sampled_from(["FLUSHDB", "DBSIZE"])),
    call("KEYS", st.sampled_from(["*", "a*", "[ab]", "?", "ha?h", "*a*", "\\a", "none"])),
)


def run(server, words):
    """Executes a command as a node does, which checks it first."""
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    command = COMMANDS[encoded[0]]
    try:
        command.syntax.check_length(encoded)
        command.syntax.parse(encoded)
    except RefusedError as error:
        return str(error)
    server.now_ms = time.time_ns() // 1_000_000
    reply = (server.write if command.is_write else server.read)(*encoded)
    match reply:
        case SimpleString(text):
            return text.encode()
        case ErrorReply():
            return str(reply)
        case dict():
            return [each for name, value in reply.items() for each in (name.encode(), value)]
        case _:
            return reply


def same(name, ours, theirs):
    if name in {"BITCOUNT", "BITPOS", "GETEX", "LCS"} and str(ours).startswith("ERR"):
        return True  # Redis 7.0 looks at the key before it checks the last arguments
    if isinstance(theirs, hiredis.ReplyError):
        if VERSION > (7, 2) and name in {"BITCOUNT", "BITPOS"} and str(theirs).startswith("ERR"):
            return True  # since 7.4 it checks them first
        return ours == str(theirs)
    if theirs == b"raw" or (theirs, ours) == (b"embstr", b"int"):
        return ours in {b"raw", b"embstr", b"int"}  # Redis looks at how the value came to be
    if name == "KEYS":
        return sorted(ours) == sorted(theirs)
    if isinstance(theirs, int) and theirs > 1000:
        return abs(ours - theirs) <= 2000  # a time, by two clocks that are read one after the other
    return ours == theirs


def test_value_that_was_set_has_the_same_encoding(redis):
    """`same` accepts other encodings, since it does not know how a value came to be."""
    server, question = Server(), ["OBJECT", "ENCODING", "a"]
    numbers = ("0", "-0", "01", "+1", " 1", "1.5", *map(str, (2**63 - 1, 2**63, -(2**63))))
    for value in (*numbers, "", "x" * 44, "x" * 45):
        assert run(server, ["SET", "a", value]) == redis.execute("SET", "a", value)
        assert run(server, question) == redis.execute(*question), value


@given(steps=st.lists(commands, max_size=12))
def test_same_replies_and_data(redis, steps):
    redis.execute("FLUSHALL")
    server = Server()
    for words in steps:
        ours, theirs = run(server, words), redis.execute(*words)
        assert same(words[0], ours, theirs), (words, ours, theirs)
    for key in (b"a", b"b", b"c", b"hash"):
        for name in ("TYPE", "GET", "EXPIRETIME"):
            assert same(name, run(server, [name, key]), redis.execute(name, key))
