"""Histories as JSON lines and packed, and the errors of contradictory operations."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.checker import Kind, Operation
from quorate.checker.history import pack, unpack
from quorate.checker.lines import (
    HistoryFormatError,
    encode_operation,
    read_history,
    to_bytes,
    to_text,
)

GET = {
    "client": "c",
    "operation": "get",
    "key": "k",
    "argument": None,
    "result": "v",
    "call": 1,
    "return": 2,
}


def read(*records):
    return list(read_history(json.dumps(record).encode() + b"\n" for record in records))


def test_line_is_an_operation():
    operation = Operation(
        client="c", kind=Kind.GET, key=b"k", argument=None, result=b"v", called=1, returned=2
    )
    assert read(GET) == [operation]
    assert json.loads(encode_operation(operation)) == GET


def test_null_fields_can_be_left_out():
    assert read({"client": 7, "operation": "delete", "key": "k", "call": 1, "return": None}) == [
        Operation(client="7", kind=Kind.DELETE, key=b"k", called=1)
    ]


def test_missing_key_is_null():
    missing, empty = read(GET | {"result": None}, GET | {"result": ""})
    assert (missing.result, empty.result) == (None, b"")


def test_times_keep_every_digit():
    (operation,) = read(GET | {"call": 1763890000123456789, "return": 1763890000123456790})
    assert (operation.called, operation.returned) == (1763890000123456789, 1763890000123456790)


def test_empty_lines_are_skipped():
    line = json.dumps(GET).encode()
    assert len(list(read_history([b"\n", line + b"\r\n", b"  \n", line]))) == 2


@pytest.mark.long
@given(data=st.binary())
def test_to_bytes_reverses_to_text(data):
    assert to_bytes(to_text(data)) == data


@pytest.mark.long
@given(key=st.binary(), argument=st.binary(), client=st.text())
def test_written_line_is_read_again(key, argument, client):
    operation = Operation(client=client, kind=Kind.PUT, key=key, argument=argument, called=0.5)
    assert list(read_history([encode_operation(operation)])) == [operation]


@pytest.mark.parametrize(
    ("text", "data"),
    [("a", b"a"), ("é", "é".encode()), (r"\xff", b"\xff"), (r"\\xff", rb"\xff"), (r"\\", b"\\")],
)
def test_escapes(text, data):
    assert to_bytes(text) == data
    assert to_text(data) == text


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        ({"operation": "cas"}, "Invalid enum value 'cas'"),
        ({"call": "1"}, "`$.call`"),
        ({"reslut": "v"}, "unknown field `reslut`"),
        ({"key": "\\q"}, r"a backslash in a key, argument or value is written \\"),
        ({"key": "\\x1"}, "a backslash"),
        ({"return": 0}, "it returned at 0, before its call at 1"),
        ({"argument": "x"}, "a get takes no argument"),
    ],
)
def test_error_has_line_and_problem(change, complaint):
    with pytest.raises(HistoryFormatError) as caught:
        read(GET, GET | change)
    assert str(caught.value).startswith("line 2: ")
    assert complaint in str(caught.value)


@pytest.mark.parametrize("field", ["client", "operation", "key", "result", "call", "return"])
def test_required_field_is_missing(field):
    with pytest.raises(HistoryFormatError, match=f"`{field}`"):
        read({name: value for name, value in GET.items() if name != field})


def test_invalid_json_is_an_error():
    with pytest.raises(HistoryFormatError, match="line 1: JSON is malformed"):
        list(read_history([b"get k"]))


# --------------------------------------------------------------------- operations

SOUND = {"client": "A", "key": b"k", "called": 1, "returned": 2}


@pytest.mark.parametrize(
    ("attributes", "complaint"),
    [
        ({"kind": Kind.PUT}, "a put needs an argument"),
        ({"kind": Kind.GET, "argument": b"x"}, "a get takes no argument"),
        ({"kind": Kind.DELETE, "argument": b"x"}, "a delete takes no argument"),
        ({"kind": Kind.GET, "called": 3}, "it returned at 2, before its call at 3"),
        ({"kind": Kind.GET, "called": float("nan")}, "before its call"),
        ({"kind": Kind.GET, "result": b"x", "returned": None}, "pending"),
        ({"kind": Kind.GET, "result": 1}, "the result of a get is a value"),
        ({"kind": Kind.PUT, "argument": b"", "result": b"OK"}, "a put has no result"),
        ({"kind": Kind.APPEND, "argument": b"", "result": b"x"}, "the result of an append is"),
        ({"kind": Kind.APPEND, "argument": b"", "result": -1}, "the result of an append is"),
        ({"kind": Kind.DELETE, "result": 2}, "the result of a delete is 0 or 1"),
    ],
)
def test_contradictory_operation_is_refused(attributes, complaint):
    with pytest.raises(ValueError, match=complaint):
        Operation(**(SOUND | attributes))


keys = st.sampled_from([b"", b"k", b"\xff"])
values = st.text("ab", max_size=6).map(str.encode)
"""Short, so that many begin with another one."""


@st.composite
def operations(draw):
    kind = draw(st.sampled_from(list(Kind)))
    has_argument = kind in (Kind.PUT, Kind.APPEND)
    called = draw(st.integers(0, 1 << 50) | st.floats(0, 1e9))
    is_pending = draw(st.booleans())
    results = {
        Kind.GET: st.none() | values,
        Kind.PUT: st.none(),
        Kind.APPEND: st.none() | st.integers(0, 1 << 40),
        Kind.DELETE: st.none() | st.integers(0, 1),
    }
    return Operation(
        client=draw(st.sampled_from(["0", "1", "é"])),
        kind=kind,
        key=draw(keys),
        argument=draw(values) if has_argument else None,
        result=None if is_pending else draw(results[kind]),
        called=called,
        returned=None if is_pending else called + 1,
    )


@pytest.mark.long
@given(st.lists(operations()))
def test_unpack_reverses_pack(history):
    assert unpack(pack(history)) == history


def test_growing_value_is_not_repeated():
    history = [
        Operation(client="1", kind=Kind.GET, key=b"k", result=b"x" * size, called=1, returned=2)
        for size in range(1_000)
    ]
    assert len(pack(history)) < 20_000
