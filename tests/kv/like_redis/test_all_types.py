"""Generated commands on all types, on the same keys and mixed in transactions, beside Redis."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, call, keys, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated import geo, hashes, hyperloglogs, lists, sets, sorted_sets
from tests.kv.redis_server import needs_redis

pytestmark = pytest.mark.long

on_keys = st.one_of(
    call(st.sampled_from(["DEL", "EXISTS", "TYPE", "PERSIST", "STRLEN", "INCR"]), keys),
    call(st.sampled_from(["RENAME", "RENAMENX", "COPY"]), keys, keys),
    call("COPY", keys, keys, "REPLACE"),
    call("PEXPIREAT", keys, st.sampled_from([1, 4_000_000_000_000])),
    call("MOVE", keys, "1"),
    call("SWAPDB", "0", "1"),
)
families = [
    on_keys,
    *(each.commands for each in (geo, hashes, hyperloglogs, lists, sets, sorted_sets)),
]
commands = st.sampled_from(families).flatmap(lambda family: family)
beginnings = st.sampled_from(
    [("RPUSH", 2, 1, 2), ("HSET", "a", 1, "b", 2), ("SADD", "a", "b"), ("ZADD", 1, "a", 2, "b")]
)


@needs_redis(7, 4)
@few_examples
@given(
    protocol=protocols,
    first=st.dictionaries(keys, beginnings, min_size=2),
    steps=st.lists(st.lists(commands, min_size=1, max_size=4), min_size=4, max_size=10),
)
def test_same_replies_and_data(redis, protocol, first, steps):
    both = Comparison(redis, protocol)
    for key, (name, *arguments) in first.items():
        both.check(name, key, *arguments)
    for calls in steps:
        if len(calls) == 1:
            both.check(*calls[0])
        else:
            both.check_transaction(calls)
    both.check_data()
