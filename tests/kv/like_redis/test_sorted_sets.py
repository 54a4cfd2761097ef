import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, call, keys, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated.sorted_sets import additions, commands, equal_scores
from tests.kv.redis_server import needs_redis

pytestmark = [needs_redis(7, 2), pytest.mark.long]

others = st.one_of(
    call("SET", keys, "text"),
    call("PEXPIREAT", keys, "9000000000000"),
    call("DEL", keys),
    call("SADD", keys, "a", "1"),
)


@few_examples
@given(
    protocols,
    st.tuples(additions, additions, additions, equal_scores),
    st.lists(commands | others, min_size=8, max_size=20),
)
def test_generated_commands_answer_as_in_redis(redis, protocol, first, calls):
    both = Comparison(redis, protocol)
    for words in (*first, *calls):
        both.check(*words)
    both.check_data()


@pytest.mark.parametrize("name", ["ZUNION", "ZINTER"])
@pytest.mark.parametrize("sizes", [(0, 0, 0), (2, 1, 0), (1, 0, 1)])
def test_sums_are_rounded_as_in_redis(redis, name, sizes):
    both = Comparison(redis, 3)
    for key, score, size in zip("abc", (1e16, -1e16, 1), sizes, strict=True):
        for member in range(1 + size):
            both.check("ZADD", key, score, member)
    for order in itertools.permutations("abc"):
        both.check(name, 3, *order, "WITHSCORES")


@pytest.mark.parametrize("aggregate", ["SUM", "MIN", "MAX"])
def test_infinities_and_zeros_are_combined_as_in_redis(redis, aggregate):
    both = Comparison(redis, 2)
    special = list(itertools.product(["inf", "-inf", 0, -1], repeat=2))
    for member, (one, other) in enumerate(special):
        both.check("ZADD", "a", one, member)
        both.check("ZADD", "b", other, member)
    for name, weights in itertools.product(["ZUNION", "ZINTER"], special):
        both.check(name, 2, "a", "b", "WEIGHTS", *weights, "AGGREGATE", aggregate, "WITHSCORES")


@pytest.mark.parametrize("size", [3, 200])
@pytest.mark.parametrize("name", ["ZUNION", "ZINTER", "ZDIFF"])
def test_sets_are_inputs_as_in_redis(redis, name, size):
    both = Comparison(redis, 3)
    both.check("SADD", "set", *range(size))
    both.check("ZADD", "sorted", 2.5, 1, -1, 2, 7, "x", 8, "y")
    for inputs in itertools.product(["set", "sorted", "missing"], repeat=2):
        both.check(name, 2, *inputs, "WITHSCORES")
        both.check("ZINTERCARD", 2, *inputs, "LIMIT", 150)
    both.check(f"{name}STORE", "set", 2, "set", "sorted")
    both.check_data()


@pytest.mark.parametrize("protocol", [2, 3])
def test_small_sets_answer_as_in_redis_where_large_ones_need_not(redis, protocol):
    both = Comparison(redis, protocol)
    both.check("ZINCRBY", "a", "-0", "m")
    for words in ([], [5], [-3], [-3, "WITHSCORES"], [2**62, "WITHSCORES"], [-(2**63)]):
        both.check("ZRANDMEMBER", "a", *words)
        both.check("ZRANDMEMBER", "missing", *words)
    both.check("ZADD", "a", 2.5, "z", 1, "y", 1, "x", "-inf", "a")
    both.check("ZSCAN", "a", 0, "COUNT", 1)
    both.check("ZRANGEBYSCORE", "a", 0, 5, "LIMIT", -1, 2)
    both.check("ZRANGEBYLEX", "a", "(m", "[y")
