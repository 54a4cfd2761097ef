from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, call, keys, protocols
from tests.kv.generated.sorted_sets import additions, commands, equal_scores
from tests.kv.redis_server import needs_redis

pytestmark = needs_redis(7, 2)

others = call("SET", keys, "text") | call("PEXPIREAT", keys, "9000000000000")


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
