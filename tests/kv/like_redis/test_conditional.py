"""The commands that Redis 8.4 has added have its replies, and leave the same data."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import KEYS, Comparison, call, keys, protocols
from tests.kv.redis_server import needs_redis

pytestmark = [needs_redis(8, 4), pytest.mark.long]

FAR_S = 4_000_000_000
values = st.sampled_from(["v", "w", ""])
names = st.sampled_from(["f", "g", "h"])
comparisons = st.one_of(
    st.tuples(st.sampled_from(["IFEQ", "ifne"]), values),
    st.tuples(st.sampled_from(["IFDEQ", "IFDNE"]), st.sampled_from(["F7042be43fb80714", "0" * 16])),
)
dates = st.sampled_from([("EXAT", FAR_S), ("pxat", FAR_S * 1000 + 5), ("EXAT", 1), ("EX", -1)])


def options(*flags):
    """Up to two options, which can be these flags. Redis's error for other flags varies."""
    return st.lists(dates | st.sampled_from([*flags, "FIELDS", "EX", "?"]), max_size=2)


def counted(items):
    """Some items behind their number, which is sometimes wrong."""
    errors = st.sampled_from([0, 0, 0, 0, 1, -1])
    lists = st.lists(items, min_size=1, max_size=3)
    return st.builds(lambda chosen, error: (len(chosen) + error, chosen), lists, errors)


calls = st.one_of(
    call("SET", keys, values, comparisons | st.just(()), st.sampled_from([(), "GET"])),
    call("DIGEST", keys),
    call("DELEX", keys, comparisons | options("PERSIST", "KEEPTTL", "FNX", "FXX")),
    call(
        "MSETEX",
        counted(st.tuples(keys, values)),
        st.sampled_from([(), "NX", "xx"]),
        st.sampled_from([(), "KEEPTTL", ("EXAT", FAR_S), ("PX", 0), "?"]),
    ),
    call("HSET", keys, names, values),
    call(
        "HSETEX",
        keys,
        options("KEEPTTL", "FNX", "FXX"),
        "FIELDS",
        counted(st.tuples(names, values)),
    ),
    call("HGETEX", keys, options("PERSIST"), "FIELDS", counted(names)),
    call("HGETEX", keys, "FIELDS", counted(names), options("PERSIST")),
    call("HGETDEL", keys, "FIELDS", counted(names)),
)


@given(protocols, st.lists(calls, min_size=5, max_size=20), st.lists(calls, max_size=5))
def test_commands_and_transactions(redis, protocol, single, transacted):
    comparison = Comparison(redis, protocol)
    for words in single:
        comparison.check(*words)
    comparison.check_transaction(transacted)
    comparison.check_data()
    for key in KEYS:
        comparison.check("HPEXPIRETIME", key, "FIELDS", 3, "f", "g", "h")
