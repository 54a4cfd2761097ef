"""Hashes and sets beside a real Redis."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated import hashes, sets
from tests.kv.redis_server import needs_redis

from quorate.kv.catalogue import COMMANDS
from quorate.kv.definitions.access import READ, WRITE

pytestmark = [needs_redis(7, 4), pytest.mark.long]

_STARTS = {
    hashes: [
        ("HSET", "a", 1, 1, 2, "inf", "x", 1.5),
        ("HPEXPIREAT", "a", hashes.LATER * 1000, "FIELDS", 1, 1),
    ],
    sets: [("SADD", "a", 1, 2, "x"), ("SADD", "b", *range(2, 140))],
}


@pytest.mark.parametrize("family", _STARTS, ids=["hashes", "sets"])
@few_examples
@given(data=st.data(), protocol=protocols, has_string=st.booleans())
def test_generated_commands(redis, family, data, protocol, has_string):
    both = Comparison(redis, protocol)
    start = [*_STARTS[family], ("EXPIREAT", "a", hashes.LATER), *[("SET", "c", 1)] * has_string]
    for words in start + data.draw(st.lists(family.commands, min_size=5, max_size=20)):
        both.check(*words)
    both.check_data()


@pytest.mark.parametrize("protocol", [2, 3])
def test_shapes_of_random_members_and_order_of_small_scans(redis, protocol):
    both = Comparison(redis, protocol)
    both.check("HSET", "h", "f", "v")
    for count in ((), (1,), (5,), (-3,)):
        both.check("SADD", "s", "m")
        both.check("SRANDMEMBER", "s", *count)
        both.check("SPOP", "s", *count)
        both.check("HRANDFIELD", "h", *count)
        both.check("HRANDFIELD", "h", *count, "WITHVALUES")
    both.check("HSET", "h", "z", 1, "a", 2)
    both.check("HSCAN", "h", 7, "COUNT", 1)
    both.check("SADD", "n", 10, -1, 9)
    both.check("SSCAN", "n", 0, "COUNT", 1)


@pytest.mark.parametrize(
    "name", [name for name, each in COMMANDS.items() if each.group in {"hash", "set"}]
)
def test_flags_and_rights(redis, name):
    command = COMMANDS[name]
    [description] = redis.execute("COMMAND", "INFO", name)
    if description is None and command.level >= 7:
        return  # Quorate's own, or one of a later Redis
    _, arity, flags, first, last, step, categories, *_ = description
    assert (command.syntax.arity, command.syntax.keys) == (arity, (first, last, step))
    assert {flag.encode() for flag in command.flags} == set(flags)
    assert {f"@{each}".encode() for each in command.categories} == set(categories)
    words = [name, *[b"%d" % number for number in range(1, abs(arity) + (arity < 0))]]
    rights = {b"access": READ, b"insert": WRITE, b"update": WRITE, b"delete": WRITE}
    assert command.used_keys(words) == [
        (key, sum({rights.get(flag, 0) for flag in used}))
        for key, used in redis.execute("COMMAND", "GETKEYSANDFLAGS", *words)
    ]
