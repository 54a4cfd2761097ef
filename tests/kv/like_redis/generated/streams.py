"""Generated commands on streams, with few ids so that they meet. No reply depends on a clock."""

from hypothesis import strategies as st
from tests.kv.comparison import call

LARGEST = 2**64 - 1


def mostly(usual, *unusual):
    """Draws from the usual values nine times in ten."""
    usual = list(usual)
    return st.sampled_from(usual * max(1, 9 * len(unusual) // len(usual)) + list(unusual))


def maybe(*parts):
    return st.just(()) | call(*parts)


def several(strategy, most=3):
    return st.lists(strategy, min_size=1, max_size=most)


keys = mostly(["a", "a", "a", "b"], "c")
groups = mostly(["g", "g", "h"], "")
consumers = st.sampled_from(["ann", "bob", ""])
_IDS = [*(f"{ms}-{number}" for ms in range(1, 5) for number in range(2)), "0", "2", "9"]
_WRONG_IDS = ("x", "", "1-", "1-2-3", "-1", "+2", " 3", "03-01", "1--1", 2**64, "-", "+", "$", ">")
ids = mostly(_IDS, *_WRONG_IDS, f"2-{LARGEST}", f"{LARGEST}-{LARGEST}")
_EXCLUDED = ("(0-0", "(1-1", "(2", "(", "(-", f"(2-{LARGEST}", f"({LARGEST}-{LARGEST}")
starts = st.one_of(st.just("-"), ids, st.sampled_from(_EXCLUDED))
ends = st.one_of(st.just("+"), ids, st.sampled_from(_EXCLUDED))
counts = mostly([1, 2, 3, 10], 0, -1, "x", 2**63)
idle_times = mostly([0, 0, 10**9], -1, "x")
surplus = mostly([()], "x", "COUNT")
fields = mostly([("f", "v"), ("f", "", "f", "\0\r\n")], "f", ("f", "v", "g"))

_exactness = st.sampled_from([(), "=", "~"])
trimmings = call(
    call("MAXLEN", _exactness, counts) | call("minid", st.sampled_from([(), "="]), ids),
    mostly([()], ("LIMIT", 0), ("LIMIT", 1), ("LIMIT", -1), ("MAXLEN", 1)),
)
_new_ids = st.one_of(ids, st.integers(0, 9).map("{}-*".format), st.integers(5, 30))
additions = call("XADD", keys, maybe("NOMKSTREAM"), st.just(()) | trimmings, _new_ids, fields)

_entries_read = maybe("ENTRIESREAD", mostly([0, 2, 50], -1, -2, "x"))
_group_ids = st.just("$") | ids
_group_commands = st.one_of(
    call("XGROUP", "CREATE", keys, groups, _group_ids, maybe("mkstream"), _entries_read, surplus),
    call("XGROUP", "SETID", keys, groups, _group_ids, _entries_read, surplus),
    call("XGROUP", "DESTROY", keys, groups),
    call("XGROUP", st.sampled_from(["CREATECONSUMER", "DELCONSUMER"]), keys, groups, consumers),
)


def _streams(read_ids):
    pairs = several(st.tuples(keys, read_ids))
    return call("STREAMS", pairs.map(lambda pairs: list(zip(*pairs, strict=True))))


_read_options = call(maybe("COUNT", counts), mostly([()], "NOACK", ("GROUP", "g", "ann"), "x"))
_group_reads = call(
    "XREADGROUP",
    "GROUP",
    groups,
    consumers,
    _read_options,
    _streams(st.sampled_from([">", ">", "0"]) | st.just(">") | ids),
)
_claim_options = st.lists(
    st.sampled_from(["FORCE", "JUSTID", ("RETRYCOUNT", 7), ("IDLE", 10**10), ("TIME", 5)])
    | call("LASTID", ids)
    | mostly([()], "IDLE", ("IDLE", "x"), ("TIME", ""), ("RETRYCOUNT", -1), ("TIME", -5)),
    max_size=3,
)

commands = st.one_of(
    additions,
    call("XTRIM", keys, trimmings | call("LIMIT", counts), surplus),
    call("XDEL", keys, several(ids)),
    call(
        "XSETID",
        keys,
        ids,
        maybe("ENTRIESADDED", counts),
        maybe("MAXDELETEDID", ids),
        surplus,
    ),
    call("XLEN", keys),
    call("XRANGE", keys, starts, ends, maybe("COUNT", counts), surplus),
    call("XREVRANGE", keys, ends, starts, maybe("count", counts)),
    call("XREAD", _read_options, _streams(st.just("+") | ids)),
    _group_commands,
    _group_reads,
    call("XACK", keys, groups, several(ids)),
    call("XPENDING", keys, groups),
    call(
        "XPENDING", keys, groups, maybe("IDLE", idle_times), starts, ends, counts, maybe(consumers)
    ),
    call("XCLAIM", keys, groups, consumers, idle_times, several(ids, 4), _claim_options),
    call(
        "XAUTOCLAIM",
        keys,
        groups,
        consumers,
        idle_times,
        starts,
        maybe("COUNT", counts),
        maybe("JUSTID"),
        surplus,
    ),
    call("XINFO", "GROUPS", keys),
    call("XINFO", "CONSUMERS", keys, groups),
    call("XINFO", "STREAM", keys, maybe("FULL", maybe("COUNT", counts)), surplus),
)
