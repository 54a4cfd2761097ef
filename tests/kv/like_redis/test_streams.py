import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, call, ordered, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated.streams import commands, keys
from tests.kv.redis_server import needs_redis

pytestmark = [needs_redis(7, 4), pytest.mark.long]  # 7.2 computes other lags

_TIMES = {b"idle", b"inactive", b"seen-time", b"active-time"}


def roughly(time):
    """Keeps what the generated commands decide about a time, and drops what the clock adds."""
    return time if time[1] == b"-1" else len(time[1]) // 5


def without_clock(reply, label=b""):
    kind, items = reply
    if label == b"radix-tree-nodes":
        return None
    if label in _TIMES:
        return roughly(reply)
    if not isinstance(items, list):
        return reply
    if label == b"pending":
        return [[*each[:-2], roughly(each[-2]), each[-1]] for _, each in items]
    labels = [b"", *(each[1] if each[0] == b"$" else b"" for each in items)]
    return kind, [without_clock(*pair) for pair in zip(items, labels, strict=False)]


def comparable(name, reply):
    is_list = name == b"XPENDING" and reply[0] == b"*" and reply[1] and reply[1][0][0] == b"*"
    if name == b"XINFO" or is_list:
        return without_clock(reply, b"pending" if is_list else b"")
    return ordered(name, reply)


def filled(redis, protocol):
    both = Comparison(redis, protocol, comparable)
    for entry_id in ("1-0", "1-1", "2-0", "2-1", "3-0", "4-1"):
        both.check("XADD", "a", entry_id, "f", entry_id)
    both.check("XGROUP", "CREATE", "a", "g", "0")
    both.check("XGROUP", "CREATE", "b", "g", "$", "MKSTREAM")
    both.check("XREADGROUP", "GROUP", "g", "ann", "COUNT", 2, "STREAMS", "a", ">")
    both.check("XREADGROUP", "GROUP", "g", "bob", "COUNT", 1, "STREAMS", "a", ">")
    return both


others = st.one_of(
    call("SET", "c", "text"),
    call(st.sampled_from(["TYPE", "STRLEN", "SCARD", "SORT"]), keys),
    call(st.sampled_from(["RENAME", "COPY"]), keys, keys),
)
_SCRIPT = "redis.setresp(tonumber(ARGV[1])) return redis.pcall(unpack(ARGV, 2))"


@few_examples
@given(
    protocols,
    st.lists(st.lists(commands | others, min_size=1, max_size=3), min_size=6, max_size=12),
)
def test_generated_commands_and_transactions_answer_as_in_redis(redis, protocol, steps):
    both = filled(redis, protocol)
    for calls in steps:
        if len(calls) == 1:
            both.check(*calls[0])
        else:
            both.check_transaction(calls)
    for key in "ab":
        both.check("XINFO", "STREAM", key, "FULL", "COUNT", 0)
    both.check_data()


@pytest.mark.parametrize("protocol", [2, 3])
def test_scripts_get_the_replies_of_redis(redis, protocol):
    both = filled(redis, protocol)
    both.check("XDEL", "a", "1-0")
    for text in (
        "XREAD STREAMS a b a 2 0 3",
        "XREAD STREAMS a $",
        "XREADGROUP GROUP g ann STREAMS a b 0 0",
        "XREADGROUP GROUP g ann COUNT 1 STREAMS a a a > 2 >",
        "XAUTOCLAIM a g bob 0 - COUNT 2",
        "XPENDING a g",
        "XPENDING b g",
        "XRANGE a - + COUNT 0",
        "XADD a MAXLEN ~ 1 5-* f v",
        "XADD a 1 f v",
    ):
        both.check("EVAL", _SCRIPT, 0, protocol, *text.split())


def test_approximate_trimming_removes_the_blocks_that_redis_removes(redis):
    both = Comparison(redis, 2, comparable)
    for number in range(1, 651):
        both.check("XADD", "a", "MAXLEN", "~", 520, number, "f", "v")
    both.check("XDEL", "a", *range(210, 230))
    for text in ("MAXLEN ~ 0 LIMIT 99", "MAXLEN ~ 0 LIMIT 179", "MINID ~ 300", "MINID ~ 301"):
        both.check("XTRIM", "a", *text.split())
    for text in ("MAXLEN 333", "MAXLEN ~ 200", "MINID 555", "MAXLEN ~ 0 LIMIT 0"):
        both.check("XINFO", "STREAM", "a")
        both.check("XTRIM", "a", *text.split())
    both.check_data()
