"""Commands on HyperLogLogs. `PFCOUNT` gets several keys: with one, Redis changes the string."""

from hypothesis import strategies as st
from tests.kv.comparison import call, keys

_many = st.builds(
    lambda first, count: tuple(range(first, first + count)),
    st.sampled_from([0, 30, 1000, 5000]),
    st.sampled_from([40, 200, 1000, 1800]),
)

commands = st.one_of(
    call("PFADD", keys, st.lists(st.binary(max_size=40), max_size=4)),
    call("PFADD", keys, _many),
    call("PFCOUNT", st.lists(keys, min_size=2, max_size=4)),
    call("PFMERGE", st.lists(keys, max_size=4)),
)
