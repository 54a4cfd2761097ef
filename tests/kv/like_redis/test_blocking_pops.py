"""Generated blocking pops beside Redis, in transactions and scripts, where neither waits."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, call, keys, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated.lists import counted_keys, ends, integers, some_keys, surplus
from tests.kv.redis_server import needs_redis

pytestmark = pytest.mark.long


def _one(*choices):
    return st.sampled_from(choices)


timeouts = _one(*[0, 1, "0.01"] * 4, "-1", "-0.0001", "1e3", "x", "", "nan", "inf", "1e17")
several = counted_keys | call(_one(0, -1, 1, 9, "x"), some_keys)
counts = st.just(()) | call("COUNT", integers)
pops = st.one_of(
    call(_one("BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"), some_keys, timeouts),
    call("BLMOVE", keys, keys, ends, ends, timeouts),
    call("BRPOPLPUSH", keys, keys, timeouts),
    call("BLMPOP", timeouts, several, ends, counts, surplus),
    call("BZMPOP", timeouts, several, _one("MIN", "max", "LEFT"), counts, surplus),
)
values = _one(("RPUSH", "x", "y", "z"), ("RPUSH", ""), ("ZADD", 1.5, "x", 2, "y"), ("SET", "x"))


@needs_redis(7, 4)
@few_examples
@given(
    protocol=protocols,
    first=st.dictionaries(keys, values),
    steps=st.lists(st.tuples(pops, st.booleans()), min_size=4, max_size=10),
)
def test_same_replies_and_data(redis, protocol, first, steps):
    both = Comparison(redis, protocol)
    for key, (name, *arguments) in first.items():
        both.check(name, key, *arguments)
    for words, is_scripted in steps:
        if is_scripted:
            both.check("EVAL", "return {redis.pcall(unpack(ARGV))}", 0, *words)
        else:
            both.check_transaction([words])
    both.check_data()
