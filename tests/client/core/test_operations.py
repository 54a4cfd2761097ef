import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.client.core.clerk.operations import (
    append,
    compare_and_set,
    delete,
    exists,
    expire,
    get,
    get_or_none,
    increment,
    put,
    scan,
    time_to_live,
)
from quorate.client.core.clerk.replies import UnexpectedReplyError
from quorate.client.core.errors import CommandError
from quorate.kv.glob import glob_matches
from quorate.wire.resp_limits import LargeRequestLimits


@pytest.mark.long
@pytest.mark.parametrize(
    ("operation", "arguments", "is_write"),
    [
        (put(b"k", b"v"), (b"SET", b"k", b"v"), True),
        (put(b"k", b"v", 1.5), (b"SET", b"k", b"v", b"PX", b"1500"), True),
        (compare_and_set(b"k", b"a", b"b"), (b"SET", b"k", b"b", b"IFEQ", b"a"), True),
        (compare_and_set(b"k", b"", b"b"), (b"SET", b"k", b"b", b"IFEQ", b""), True),
        (compare_and_set(b"k", None, b"b"), (b"SET", b"k", b"b", b"NX"), True),
        (compare_and_set("k", None, "b", 2), (b"SET", b"k", b"b", b"PX", b"2000", b"NX"), True),
        (increment(b"k"), (b"INCRBY", b"k", b"1"), True),
        (increment(b"k", -5), (b"INCRBY", b"k", b"-5"), True),
        (expire(b"k", 0.25), (b"PEXPIRE", b"k", b"250"), True),
        (expire(b"k", None), (b"PERSIST", b"k"), True),
        (append(b"k", b"v"), (b"APPEND", b"k", b"v"), True),
        (delete(b"k"), (b"DEL", b"k"), True),
        (get(b"k"), (b"GET", b"k"), False),
        (get_or_none(b"k"), (b"GET", b"k"), False),
        (exists(b"k"), (b"EXISTS", b"k"), False),
        (time_to_live(b"k"), (b"PTTL", b"k"), False),
        (scan(b""), (b"SCAN", b"0", b"COUNT", b"1000"), False),
        (scan(b"a:"), (b"SCAN", b"0", b"MATCH", b"a:*", b"COUNT", b"1000"), False),
    ],
)
def test_operations_send_redis_commands(operation, arguments, *, is_write):
    assert operation.arguments == arguments
    assert operation.is_write is is_write


@pytest.mark.long
@pytest.mark.parametrize(
    ("operation", "reply", "result"),
    [
        (put("k", "v"), b"OK", None),
        (append("k", "v"), 5, 5),
        (delete("k"), 1, True),
        (delete("k"), 0, False),
        (compare_and_set("k", "a", "b"), b"OK", True),
        (compare_and_set("k", "a", "b"), None, False),
        (increment("k"), -4, -4),
        (expire("k", 1), 1, True),
        (expire("k", 1), 0, False),
        (time_to_live("k"), 1500, 1.5),
        (time_to_live("k"), -1, None),
        (time_to_live("k"), -2, 0.0),
        (exists("k"), 1, True),
        (exists("k"), 0, False),
        (get("k"), b"v", b"v"),
        (get("k"), None, b""),
        (get_or_none("k"), b"", b""),
        (get_or_none("k"), None, None),
    ],
)
def test_replies_become_results(operation, reply, result):
    assert operation.result_of(reply) == result


@pytest.mark.parametrize(
    ("operation", "reply"),
    [
        (put("k", "v"), None),
        (put("k", "v"), b"QUEUED"),
        (compare_and_set("k", "a", "b"), b"QUEUED"),
        (append("k", "v"), b"5"),
        (time_to_live("k"), None),
        (scan("k"), None),
        (scan("k"), [b"0"]),
        (scan("k"), [0, []]),
        (scan("k"), [b"0", [b"k", None]]),
        (delete("k"), None),
        (get("k"), 5),
        (get_or_none("k"), [b"v"]),
    ],
)
def test_unexpected_reply_is_refused(operation, reply):
    with pytest.raises(UnexpectedReplyError):
        operation.result_of(reply)


@pytest.mark.long
@pytest.mark.parametrize("make", [get, delete, lambda key: put(key, "v"), lambda v: put("k", v)])
def test_unreadable_argument_is_refused(make):
    most = LargeRequestLimits().max_argument_bytes
    assert make(b"x" * most).arguments
    for too_much in (b"x" * (most + 1), "x" * (most + 1), "\u2603" * (most // 3 + 1)):
        with pytest.raises(CommandError, match=r"^ERR (key|value) exceeds what servers read"):
            make(too_much)


def test_text_is_sent_as_utf_8():
    assert put("clé", "☃").arguments == (b"SET", b"cl\xc3\xa9", b"\xe2\x98\x83")


@pytest.mark.long
@pytest.mark.parametrize("bad", [None, 5, bytearray(b"k"), memoryview(b"k"), ["k"]])
@pytest.mark.parametrize("make", [get, get_or_none, delete, lambda key: put(key, "v")])
def test_key_of_wrong_type_is_refused(make, bad):
    with pytest.raises(TypeError, match=f"key must be bytes, or str .* not {type(bad).__name__}"):
        make(bad)


@pytest.mark.parametrize(("make", "name"), [(put, "value"), (append, "arg")])
def test_value_of_wrong_type_is_refused(make, name):
    with pytest.raises(TypeError, match=f"{name} must be bytes"):
        make("k", 5)


def test_scan_continues_until_cursor_is_0():
    first = scan("a").result_of([b"17", [b"a1", b"a2"]])
    assert first.items == [b"a1", b"a2"]
    assert first.following.arguments == (b"SCAN", b"17", b"MATCH", b"a*", b"COUNT", b"1000")
    assert first.following.result_of([b"0", []]) == ([], None)


@pytest.mark.long
@given(st.text("ab*?[]\\^-", min_size=1), st.text("ab*?[]\\^-"))
def test_scan_takes_prefix_literally(prefix, key):
    pattern = scan(prefix).arguments[3]
    assert glob_matches(pattern, key.encode()) == key.startswith(prefix)
    assert glob_matches(pattern, (prefix + key).encode())


# --------------------------------------------------------------------- numbers


@pytest.mark.parametrize(
    ("seconds", "milliseconds"),
    [(1, b"1000"), (0.07, b"70"), (0.0001, b"1"), (1e-300, b"1"), (1e10, b"%d" % 10**13)],
)
def test_ttl_is_sent_in_milliseconds(seconds, milliseconds):
    assert put("k", "v", seconds).arguments[-1] == milliseconds


@pytest.mark.parametrize("make", [lambda ttl: put("k", "v", ttl), lambda ttl: expire("k", ttl)])
def test_impossible_ttl_is_refused(make):
    for ttl in (0, -1, math.inf, math.nan, 1e11):
        with pytest.raises(ValueError, match="ttl must be more than 0 and at most"):
            make(ttl)
    for ttl in (True, "5", b"5"):
        with pytest.raises(TypeError, match="ttl must be a number of seconds"):
            make(ttl)


@pytest.mark.parametrize("by", [True, 1.0, "1", None])
def test_only_integers_are_added(by):
    with pytest.raises(TypeError, match="by must be an int"):
        increment("k", by)
