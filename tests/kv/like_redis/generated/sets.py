"""Commands on sets that are answered exactly as by Redis."""

from hypothesis import strategies as st
from tests.kv.comparison import call, keys

one_of = st.sampled_from
members = one_of(["1", "2", "31", "-7", "x", "y", "", "01", b"\xff\x00", "z" * 1100])
some = st.lists(members, min_size=1, max_size=4)
many = one_of([30, 32, 33, 127, 129, 300]).map(lambda count: [*range(count)])
some_keys = st.lists(keys, min_size=1, max_size=4)
wrong_counts = one_of(["x", "", "1.0", -(2**63), 2**63, (1, 1), ("x", 1)])
limits = one_of([*(("limit", n) for n in (0, 1, 2, 200, -1, "x")), "LIMIT", ("x", 1)])
wrong_scans = one_of(
    ["x", 2**64, (0, "COUNT", 0), (0, "count", "x"), (0, "MATCH"), (0, "TYPE", "set"), (0, "x")]
)
narrow_scans = st.tuples(
    st.just((0, "COUNT", 1000, "match")), one_of(["x", "3[1]", "-*", "?\\7?7", "none", ""])
)
"""They find at most one member, so the order does not matter."""

commands = st.one_of(
    call("SADD", keys, some),
    call("SADD", keys, many),
    call("SREM", keys, some | many),
    call("SMOVE", keys, keys, members),
    call(one_of(["SCARD", "SMEMBERS"]), keys),
    call("SISMEMBER", keys, members),
    call("SMISMEMBER", keys, some),
    call(one_of(["SINTER", "SUNION", "SDIFF"]), some_keys),
    call(one_of(["SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE"]), keys, some_keys),
    call(
        "SINTERCARD",
        some_keys.map(lambda some: (len(some), some)) | st.tuples(one_of([0, 2, "x"]), some_keys),
        st.lists(limits, max_size=2),
    ),
    call("SPOP", keys, one_of([0, -1]) | wrong_counts),
    call("SRANDMEMBER", keys, st.just(0) | wrong_counts),
    call(one_of(["SPOP", "SRANDMEMBER"]), "missing", one_of([(), 3, -3])),
    call("SSCAN", keys, wrong_scans | narrow_scans | st.just((0, "NOVALUES"))),
)
