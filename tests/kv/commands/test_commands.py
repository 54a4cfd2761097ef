"""The commands of level 1 give equal replies at levels 1 and 2."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.server import Server

from quorate.protocol.replies import OK, ErrorReply


@pytest.fixture(params=[1, 2])
def server(request):
    return Server(request.param)


def too_large(limit):
    return ErrorReply("ERR", f"string exceeds maximum allowed size ({limit} bytes)")


def test_set_replaces_the_value(server):
    assert server.write(b"SET", b"k", b"old") is OK
    assert server.write(b"SET", b"k", b"new") is OK
    assert server.read(b"GET", b"k") == b"new"


def test_append_returns_the_length(server):
    assert server.write(b"APPEND", b"k", b"ab") == 2
    assert server.write(b"APPEND", b"k", b"cde") == 5
    assert server.write(b"APPEND", b"empty", b"") == 0
    assert server.read(b"MGET", b"k", b"empty") == [b"abcde", b""]


def test_set_after_append(server):
    server.write(b"APPEND", b"k", b"ab")
    server.write(b"SET", b"k", b"c")
    assert server.write(b"APPEND", b"k", b"d") == 2
    assert server.read(b"GET", b"k") == b"cd"


def test_del_returns_the_count(server):
    server.write(b"MSET", b"a", 1, b"b", b"", b"c", 3)
    assert server.write(b"DEL", b"a", b"b", b"a", b"missing") == 2
    assert server.read(b"MGET", b"a", b"b", b"c") == [None, None, b"3"]


def test_last_value_of_a_key_counts(server):
    assert server.write(b"MSET", b"k", 1, b"k", 2) is OK
    assert server.read(b"GET", b"k") == b"2"


def test_missing_key(server):
    assert server.read(b"GET", b"k") is None
    assert server.read(b"STRLEN", b"k") == server.read(b"EXISTS", b"k") == 0
    assert server.read(b"DBSIZE") == 0


def test_exists_counts_repeated_keys(server):
    server.write(b"SET", b"k", b"")
    assert server.read(b"EXISTS", b"k", b"k", b"missing") == 2


def test_read_value_is_a_copy(server):
    server.write(b"APPEND", b"k", b"ab")
    before = server.read(b"GET", b"k")
    server.write(b"APPEND", b"k", b"c")
    assert before == b"ab"


@pytest.mark.parametrize("level", [1, 2])
def test_limit_on_values(level):
    server = Server(level, max_value_bytes=4)
    assert server.write(b"APPEND", b"k", b"abcde") == too_large(4)
    assert server.read(b"DBSIZE") == 0
    assert server.write(b"APPEND", b"k", b"abcd") == 4
    assert server.write(b"APPEND", b"k", b"e") == too_large(4)
    assert server.write(b"SET", b"k", b"abcde") == too_large(4)
    assert server.write(b"MSET", b"k", b"", b"l", b"abcde") == too_large(4)
    assert server.restart().write(b"SET", b"k", b"abcde") == too_large(4)
    assert server.read(b"GET", b"k") == b"abcd"


@pytest.mark.parametrize("data", [b"", b"\x00", b"\xff" * 20, b"\x92\x09\x01", b"\x94\x05\x00"])
def test_malformed_command_changes_nothing(server, data):
    server.write(b"SET", b"k", b"v")
    before = server.machine.digest()
    (failed,) = {server.machine.apply(data) for _ in range(2)}
    assert b"ERR malformed command" in failed
    assert server.machine.digest() == before


MAX_BYTES = 6
keys = st.sampled_from([b"a", b"b", b"c"])
values = st.binary(max_size=MAX_BYTES + 1)
writes = st.one_of(
    st.tuples(st.just(b"SET"), keys, values),
    st.tuples(st.just(b"APPEND"), keys, st.binary(max_size=3)),
    st.lists(keys, min_size=1, max_size=4).map(lambda doomed: (b"DEL", *doomed)),
    st.lists(st.tuples(keys, values), min_size=1, max_size=3).map(
        lambda pairs: (b"MSET", *[word for pair in pairs for word in pair])
    ),
)


def run_twin(twin, words):
    """Executes a write on a dict, unless a value would become too long."""
    after = dict(twin)
    reply = OK
    match words:
        case [b"APPEND", key, value]:
            after[key] = twin.get(key, b"") + value
            reply = len(after[key])
        case [b"DEL", *doomed]:
            after = {key: value for key, value in twin.items() if key not in doomed}
            reply = len(twin) - len(after)
        case [_, *pairs]:
            if max(map(len, pairs[1::2])) > MAX_BYTES:
                return too_large(MAX_BYTES)
            after.update(zip(pairs[::2], pairs[1::2], strict=True))
    if any(len(value) > MAX_BYTES for value in after.values()):
        return too_large(MAX_BYTES)
    twin.clear()
    twin.update(after)
    return reply


@pytest.mark.long
@pytest.mark.parametrize("level", [1, 2])
@given(steps=st.lists(st.tuples(writes, st.booleans()), max_size=30))
def test_same_as_a_dict(level, steps):
    server, twin = Server(level, max_value_bytes=MAX_BYTES), {}
    for words, restarts in steps:
        if restarts:
            digest = server.machine.digest()
            server = server.restart()
            assert server.machine.digest() == digest
        assert server.write(*words) == run_twin(twin, words)
        asked = (b"a", b"b", b"missing", b"c", b"a")
        assert server.read(b"MGET", *asked) == [twin.get(key) for key in asked]
        assert server.read(b"EXISTS", *asked) == sum(key in twin for key in asked)
        assert server.read(b"DBSIZE") == len(twin)
