"""Commands on hashes that are answered exactly as by Redis 7.4."""

from hypothesis import strategies as st
from tests.kv.comparison import call, keys
from tests.kv.like_redis.generated.sets import many, narrow_scans, wrong_counts, wrong_scans

LATER = 4_000_000_000
"""Seconds since 1970."""

one_of = st.sampled_from
fields = one_of(["1", "2", "31", "x", "", b"\xff\x00"])
numbers = one_of([0, 1, -5, 2**63 - 1, -(2**63), "1.5", "-.25", "1e3", "inf", "nan", " 1", "", "x"])
values = numbers | st.just("v" * 1100)
some = st.lists(fields, min_size=1, max_size=4)
pairs = st.lists(st.tuples(fields, values), min_size=1, max_size=4)
counted = (some | many).map(lambda names: ("fields", len(names), names))
miscounted = st.tuples(one_of(["FIELDS", "x"]), one_of([0, -1, 9, "x"]), some)
conditions = one_of([(), (), "NX", "xx", "GT", "LT", ("NX", "XX")])
dates = one_of(
    [("HEXPIREAT", time) for time in (LATER, LATER + 1, 1)]
    + [("HPEXPIREAT", time) for time in (LATER * 1000, LATER * 1000 + 1, 2**46 - 1)]
)
other_times = st.tuples(
    one_of(["HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT"]),
    one_of([0, -1, "x", 2**46, 2**63 - 1]),
)


def _expire(times, names):
    return times.flatmap(lambda time: call(time[0], keys, str(time[1]), conditions, names))


commands = st.one_of(
    call(one_of(["HSET", "HMSET"]), keys, pairs, one_of([(), (), (), "odd"])),
    call("HSET", keys, many.map(lambda names: [(name, name) for name in names])),
    call("HSETNX", keys, fields, values),
    call("HDEL", keys, some | many),
    call(one_of(["HGET", "HEXISTS", "HSTRLEN"]), keys, fields),
    call("HMGET", keys, some),
    call(one_of(["HLEN", "HKEYS", "HVALS", "HGETALL"]), keys),
    call(one_of(["HINCRBY", "HINCRBYFLOAT"]), keys, fields, numbers),
    call("HRANDFIELD", keys, wrong_counts | one_of([0, (0, "withvalues"), (2**62, "WITHVALUES")])),
    call("HRANDFIELD", "missing", one_of([(), 3, (-3, "WITHVALUES"), (1, "WITHVALUES", 1)])),
    call("HSCAN", keys, wrong_scans | st.tuples(narrow_scans, one_of([(), "novalues"]))),
    _expire(dates, counted),
    _expire(dates | other_times, counted | miscounted),
    call(one_of(["HPERSIST", "HEXPIRETIME", "HPEXPIRETIME"]), keys, counted | miscounted),
    call(one_of(["HTTL", "HPTTL"]), keys, miscounted | st.just(("FIELDS", 1, "missing"))),
)
