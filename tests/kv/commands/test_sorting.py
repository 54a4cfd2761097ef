"""`SORT` and `SORT_RO`."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, call, flat, protocols
from tests.kv.examples import few_examples
from tests.kv.redis_server import needs_redis
from tests.kv.server import Server

from quorate.kv.acl.user_changes import SetUser
from quorate.kv.formats.entries import decode_reply, encode_request
from quorate.protocol.replies import OK, ErrorReply
from quorate.wire.announcement import LEVELS

patterns = st.sampled_from(["w*", "h*x->f", "h*x->", "w*->f", "h*x", "h*x->no", "w**", "#", "w1"])
options = st.one_of(
    st.sampled_from(["ASC", "DESC", ("STORE", "a"), ("store", "b")]),
    call("LIMIT", st.integers(-2, 9), st.integers(-2, 9)),
    call("GET", patterns),
)
orders = st.sampled_from([(), "ALPHA", ("BY", "h*x->f", "alpha")]) | call("BY", patterns)
endings = st.sampled_from([*[()] * 12, "BY", "GET", "STORE", ("LIMIT", "x"), ("BY", "w*")])


@pytest.mark.long
@needs_redis(7, 2)
@few_examples
@given(
    protocols,
    st.sampled_from(["RPUSH", "SADD", "ZADD"]),
    st.lists(st.integers(0, 20), min_size=3) | st.just(range(130)),
    st.lists(
        call(st.sampled_from(["SORT", "SORT_RO"]), "a", orders, st.lists(options), endings),
        min_size=3,
    ),
)
def test_replies_and_data_equal_those_of_redis(redis, protocol, add, members, calls):
    both = Comparison(redis, protocol)
    for member in members:
        both.check("HSET", f"h{member}x", "f", member * 37 % 131)
        if member % 3:
            both.check("APPEND", f"w{member}", member % 5 - 2.5)
    for words in calls:
        is_unsorted = words[2:4] in {("BY", "#"), ("BY", "w1")}
        has_ties = {"ALPHA", "alpha"} & {*words} and words[-2:] == ("BY", "w*")
        if has_ties or (is_unsorted and add == "SADD" and "store" not in words):
            continue  # Redis promises no order
        both.check("DEL", "a")
        both.check(add, "a", *flat([(n % 4, n) if add == "ZADD" else n for n in members]))
        both.check(*words)
        both.check("LRANGE", "a", 0, -1)
        both.check("LRANGE", "b", 0, -1)


@needs_redis(7, 2)
@pytest.mark.parametrize(
    "text",
    [
        "",
        " ",
        " 3",
        "3 ",
        "3\0x",
        "\0",
        "-inf",
        "nan",
        "+.5e1",
        "1e",
        "1_0",
        "0x10",
        "-0",
        "9" * 30,
    ],
)
def test_numbers_are_read_as_by_redis(redis, text):
    both = Comparison(redis, 2)
    both.check("RPUSH", "a", 4, text, 0, -1)
    both.check("SORT", "a")


@pytest.fixture
def server(request):
    server = Server(getattr(request, "param", LEVELS.highest))
    server.write("RPUSH", "a", 10, 2, 1)
    server.write("MSET", "w10", "", "w2", -1)
    server.write("HSET", "h2", "name", "two")
    return server


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("", [b"1", b"2", b"10"]),
        ("ALPHA DESC", [b"2", b"10", b"1"]),
        ("BY w*", [b"2", b"1", b"10"]),
        ("BY w* ALPHA", [b"1", b"10", b"2"]),
        ("BY none* ALPHA", [b"10", b"2", b"1"]),
        ("LIMIT 1 2 GET # GET h*->name", [b"2", b"two", b"10", None]),
        ("BY h*->name", ErrorReply("ERR", "One or more scores can't be converted into double")),
        ("GET w2", [None] * 3),
        ("STORE b", ErrorReply("ERR", "syntax error")),
    ],
)
def test_options(server, line, reply):
    assert server.read("SORT_RO", "a", *line.split()) == reply


def test_a_pattern_does_not_find_a_field_that_has_expired_and_is_not_freed_yet(server):
    fields = [*range(1000), "name"]
    server.write("HSET", "h2", *flat([(field, 1) for field in fields]), "stays", 1)
    server.write("HPEXPIRE", "h2", 5, "FIELDS", len(fields), *fields)
    server.now_ms += 5
    assert server.write("SORT", "a", "GET", "h*->name") == [None] * 3


def test_store_replaces_a_key_with_its_time_to_live_or_removes_it(server):
    server.write("SET", "b", "x", "EX", 100)
    assert server.write("SORT", "a", "GET", "h*->name", "STORE", "b") == 3
    assert server.read("LRANGE", "b", 0, -1) == [b"", b"two", b""]
    assert server.read("TTL", "b") == -1
    assert server.write("SORT", "none", "STORE", "b") == 0
    assert server.read("EXISTS", "b") == 0


@pytest.mark.parametrize("server", [6], indirect=True)
def test_patterns_do_not_multiply_data_without_bound(server):
    server.write("SET", "w1", bytes(2**20))
    assert "reply exceeds" in server.write("SORT", "a", *["GET", "w*"] * 65).text
    assert "too many" in server.write("SORT", "a", *["GET", "w*"] * 513, "STORE", "b").text
    server.write("RPUSH", "c", bytes(2**20))
    assert "too many" in server.write("SORT", "c", "ALPHA", *["GET", "#"] * 513, "STORE", "b").text
    assert server.read("EXISTS", "b") == 0


@pytest.mark.long
def test_a_hundred_thousand_members_are_sorted_with_patterns(server):
    server.write("RPUSH", "b", *range(100_000))
    assert server.write("SORT", "b", "BY", "w*", "GET", "w*", "STORE", "b") == 100_000


@pytest.mark.long
@pytest.mark.parametrize(
    ("rules", "line", "is_allowed"),
    [
        ("%R~a", "SORT a BY nosort", True),
        ("%W~a", "SORT a", False),
        ("~a", "SORT a GET # GET w2", True),
        ("~a", "SORT a GET # GET w*", False),
        ("~a,~w*", "SORT a BY w*", False),
        ("~a,~w*", "SORT_RO a get w*", False),
        ("~?", "SORT a GET *", False),
        ("~a,%W~*", "SORT a GET w*", False),
        ("%R~*", "SORT_RO a BY w* GET h*->name", True),
        ("%R~*", "SORT a STORE b", False),
        ("%R~*,%W~b", "SORT a GET w* STORE b", True),
        ("~a,~b,(+sort %R~*)", "SORT a GET w* STORE b", False),
        ("~a,(+get ~*)", "SORT a GET w*", False),
        ("~a,(+sort ~*)", "SORT a GET w*", True),
        ("~a,~b", "SORT a STORE b STORE c", False),
        ("~a,~BY", "SORT a STORE BY STORE c", False),
        ("~a", "SORT a BY STORE DESC", True),
        ("~a,%W~b", "LMOVE a b LEFT LEFT", True),
        ("%W~a,~b", "RPOPLPUSH a b", False),
        ("~b,%W~a", "LMPOP 2 b a LEFT", False),
        ("~a", "LMPOP 1 a LEFT", True),
    ],
)
def test_keys_need_their_rights_and_patterns_the_right_to_read_all(server, rules, line, is_allowed):
    change = SetUser("", b"default", [b"resetkeys", *rules.encode().split(b",")])
    assert decode_reply(server.machine.apply(encode_request(change))) == OK
    for reply in (server.write(*line.split()), server.transact(line.split())):
        assert getattr(reply, "code", None) == (None if is_allowed else "NOPERM")
