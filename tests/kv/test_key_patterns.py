"""The compiled patterns of users mean what `glob_matches` does."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.kv.glob import glob_matches
from quorate.kv.table.key_patterns import compile_pattern


def words(letters, longest):
    return st.lists(st.sampled_from(letters), max_size=longest).map(bytes)


@pytest.mark.long
@given(words(b"ab**?[[]^-\\\xff", 8), st.lists(words(b"aab*[]^-\\\n\xff", 4), min_size=8))
def test_same_as_glob(pattern, keys):
    matches = compile_pattern(pattern)
    assert [bool(matches(key)) for key in keys] == [glob_matches(pattern, key) for key in keys]


@pytest.mark.processor(3)
def test_a_long_key_takes_little_time():
    """A user with such a pattern could stall a node for many seconds by one command."""
    assert not compile_pattern(b"*a*a*:[0-9]")(b"a" * 30_000_000)
