"""Commands on lists, and those forms of `SORT` that have one right answer on any data."""

from hypothesis import strategies as st
from tests.kv.comparison import call, keys


def _one(*choices):
    return st.sampled_from(choices)


elements = _one("0", "1", "2", "1", "2", "7", "-1.5", "a", "b", "", b"\xff\0", "long" * 150)
integers = _one(
    *(0, 1, -1, 2, -2, 3, -3, 5, 31, -33, 64, 127, 128, -128, -129, 200, -200),
    *(2**63 - 1, 1 - 2**63, 2**63, "x", "01"),
)
short_integers = integers.filter(lambda each: each not in {2**63 - 1, 1 - 2**63})
"""Redis cuts the index of `LSET` to 32 bits, and then replaces a wrong element."""
runs = st.builds(
    lambda length, kinds: [number * 7 % kinds for number in range(length)],
    _one(3, 30, 33, 127, 130, 300),
    _one(2, 10, 1000),
)
pushed = st.lists(elements, max_size=4) | runs
ends = _one("LEFT", "RIGHT", "left", "Right", "UP")
some_keys = st.lists(keys, min_size=1, max_size=3)
counted_keys = some_keys.map(lambda chosen: (len(chosen), chosen))
surplus = _one(*[()] * 9, "COUNT", ("?", 1), ("COUNT", 1))
search_options = call(_one("RANK", "count", "MAXLEN"), integers | _one(0, 2, -1, -(2**63)))
patterns = _one("#", "*", "*->a", "*->", "none*", "a")
sort_options = st.lists(
    st.one_of(_one("ASC", "desc"), call("LIMIT", integers, integers), call("GET", patterns)),
    max_size=3,
)
by_number = _one((), ("BY", "*"), ("BY", "*->a"))

pushes = call(_one("LPUSH", "RPUSH"), keys, pushed)
commands = st.one_of(
    pushes,
    call(_one("LPUSHX", "RPUSHX"), keys, pushed),
    call(_one("LPOP", "RPOP"), keys, st.just(()) | integers, surplus),
    call(
        "LMPOP",
        counted_keys | call(_one(0, -1, 1, 2, 9, "x"), some_keys),
        ends,
        st.just(()) | call("count", integers),
        surplus,
    ),
    call("LMOVE", keys, keys, ends, ends),
    call("RPOPLPUSH", keys, keys),
    call("LLEN", keys),
    call("LINDEX", keys, integers),
    call("LSET", keys, short_integers, elements),
    call("LRANGE", keys, integers, integers),
    call("LTRIM", keys, integers, integers),
    call("LPOS", keys, elements, st.lists(search_options, max_size=3), surplus),
    call("LINSERT", keys, _one("BEFORE", "after", "AFTER", "?"), elements, elements),
    call("LREM", keys, integers, elements),
    call(_one("SORT", "SORT_RO"), keys, "BY", "none*", sort_options, surplus),
    # Without STORE, these two depend on the locale of Redis and on the order of its sets.
    call("SORT", keys, _one("ALPHA", ("BY", "nosort")), sort_options, "STORE", keys),
)
numeric_sorts = call(
    _one("SORT", "SORT_RO"), keys, by_number, sort_options, surplus | call("STORE", keys)
)
"""Not for mixing with other types: after `ZADD k 1e999 m`, Redis fails them by a stale `errno`."""
