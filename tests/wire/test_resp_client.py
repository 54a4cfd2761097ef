import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.wire.helpers import cut, one_by_one

from quorate.protocol.replies import ErrorReply, SimpleString
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import PushReply, ReplyParser, SetReply, encode_command
from quorate.wire.resp_limits import ReplyLimits, RequestLimits
from quorate.wire.resp_parser import RequestParser
from quorate.wire.resp_reply import encode_reply

pytestmark = pytest.mark.lowest_versions

TIGHT = ReplyLimits(max_reply_bytes=70_000)


def parse(chunks, limits=TIGHT):
    """Returns all replies in the chunks, and the text of the error behind them, if any."""
    parser = ReplyParser(limits)
    replies = []
    for chunk in chunks:
        try:
            replies += parser.receive(chunk)
        except ProtocolError as error:
            return replies, str(error)
    return replies, None


WELL_FORMED = {
    "a simple string": (b"+OK\r\n", [b"OK"]),
    "an empty simple string": (b"+\r\n", [b""]),
    "an error": (b"-ERR no such thing\r\n", [ErrorReply("ERR", "no such thing")]),
    "an error without text": (b"-STALE\r\n", [ErrorReply("STALE", "")]),
    "an error that is no text": (b"-ERR \xff\r\n", [ErrorReply("ERR", "\ufffd")]),
    "integers": (b":0\r\n:-12\r\n", [0, -12]),
    "the largest integers": (
        b":9223372036854775807\r\n:-9223372036854775808\r\n",
        [2**63 - 1, -(2**63)],
    ),
    "a bulk string": (b"$4\r\na\r\nb\r\n", [b"a\r\nb"]),
    "an empty bulk string": (b"$0\r\n\r\n", [b""]),
    "null": (b"$-1\r\n", [None]),
    "a null array": (b"*-1\r\n", [None]),
    "an array": (b"*3\r\n:0\r\n$-1\r\n$1\r\na\r\n", [[0, None, b"a"]]),
    "an empty array": (b"*0\r\n", [[]]),
    "arrays in arrays": (b"*3\r\n*0\r\n*1\r\n*1\r\n:1\r\n$1\r\na\r\n", [[[], [[1]], b"a"]]),
    "an error in an array": (b"*1\r\n-E x\r\n", [[ErrorReply("E", "x")]]),
    "a map": (b"%2\r\n+a\r\n%0\r\n:1\r\n_\r\n", [{b"a": {}, 1: None}]),
    "a verbatim string": (b"=7\r\ntxt:abc\r\n", [b"abc"]),
    "doubles": (b",1.5\r\n,-inf\r\n", [1.5, float("-inf")]),
    "bools": (b"#t\r\n#f\r\n", [True, False]),
    "a big number": (b"(18446744073709551616\r\n", [2**64]),
}

MALFORMED = {
    "a map with an array as key": b"%1\r\n*0\r\n:1\r\n",
    "a double that is none": b",x\r\n",
    "a bool that is none": b"#x\r\n",
    "a null with a value": b"_1\r\n",
    "no reply at all": b"HTTP/1.1 400 Bad Request\r\n",
    "a length that is no number": b"$x\r\n",
    "a negative length": b"$-2\r\n",
    "a bulk string beyond the limit": b"$70000\r\n",
    "an array with a negative length": b"*-2\r\n",
    "an array of a billion": b"*1000000000\r\n",
    "an array that is too long": b"*5\r\n" + (b"$20000\r\n%b\r\n" % bytes(20_000)) * 5,
    "a bulk string longer than it says": b"$1\r\nabc\r\n",
    "an integer beyond 64 bits": b":9223372036854775808\r\n",
    "an integer that is none": b":1.5\r\n",
    "a simple string with a line feed": b"+a\nb\r\n",
    "a simple string with a carriage return": b"+a\rb\r\n",
    "a simple string without end": b"+" + b"a" * 65_536,
    "arrays in arrays in arrays": b"*1\r\n" * 50,
}


@pytest.mark.long
@pytest.mark.parametrize(("data", "replies"), WELL_FORMED.values(), ids=WELL_FORMED.keys())
def test_valid_replies(data, replies):
    assert parse([data]) == (replies, None)
    assert parse(one_by_one(data)) == (replies, None)
    assert parse([data + b":7\r\n"]) == ([*replies, 7], None)
    for place in range(len(data)):
        assert parse([b"+OK\r\n" + data[:place], data[place:]]) == ([b"OK", *replies], None)


@pytest.mark.long
@pytest.mark.parametrize("data", MALFORMED.values(), ids=MALFORMED.keys())
def test_malformed_reply_is_refused(data):
    pieces = [*one_by_one(data[:100]), data[100:-100], *one_by_one(data[100:][-100:])]
    for chunks in ([data], [data[:2], data[2:]], [b"+OK\r\n", data], pieces):
        error = parse(chunks)[1]
        assert error is not None
        assert error.startswith("Protocol error: ")


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (b"HTTP/1.1 400\r\n", "b'H' does not begin a reply"),
        (b"\x9b\r\n", r"b'\x9b' does not begin a reply"),
        (b"$x\r\n", "invalid integer"),
        (b"(x\r\n", "invalid integer"),
        (b",x\r\n", "invalid double"),
        (b"$-2\r\n", "invalid length"),
        (b"$9999999999\r\n", "invalid length"),
        (b"*9999999999\r\n", "invalid length"),
        (b"+a\nb", "invalid line"),
    ],
)
def test_texts_that_the_shell_prints(data, text):
    assert parse([data]) == ([], f"Protocol error: {text}")


@pytest.mark.long
@pytest.mark.parametrize(
    "element", [b":1\r\n", b"*0\r\n", b"_\r\n", b"-E\r\n", b"%1\r\n_\r\n_\r\n"]
)
@pytest.mark.parametrize("kind", [b"*", b"%", b"~", b">"])
def test_size_limit_holds_for_small_elements_in_many_chunks(kind, element):
    chunks = [kind + b"1985\r\n", *[element * 100] * 8]
    limits = ReplyLimits(max_reply_bytes=2000)
    assert parse(chunks, limits) == ([], "Protocol error: too big reply")


def test_bytes_after_error_are_ignored():
    parser = ReplyParser(TIGHT)
    with pytest.raises(ProtocolError):
        parser.receive(b"?1\r\n")
    assert parser.receive(b"+OK\r\n") == []


def test_pushes_and_sets_are_told_from_arrays():
    replies, _ = parse([b">1\r\n+a\r\n~1\r\n+a\r\n*1\r\n+a\r\n"])
    assert replies == [[b"a"]] * 3
    assert [type(reply) for reply in replies] == [PushReply, SetReply, list]


def test_caller_chooses_statuses_and_errors():
    parser = ReplyParser(status=bytes.decode, error=len)
    data = b"*129\r\n" + b"+OK\r\n" * 128 + b"-ERR\r\n"
    assert parser.receive(data) == [[*["OK"] * 128, 3]]


def test_longest_reply():
    body = bytes(TIGHT.max_reply_bytes - len(b"$69990\r\n\r\n"))
    assert parse([b"$%d\r\n%b\r\n" % (len(body), body)]) == ([body], None)
    assert parse([b"$%d\r\n%b\r\n" % (len(body) + 1, body)]) == (
        [],
        "Protocol error: too big reply",
    )


def test_large_reply_in_small_chunks():
    value = bytes(range(256)) * 4096
    data = b"*2\r\n" + (b"$%d\r\n%b\r\n" % (len(value), value)) * 2
    chunks = [data[i : i + 1000] for i in range(0, len(data), 1000)]
    assert parse(chunks, ReplyLimits()) == ([[value, value]], None)


@pytest.mark.long
@given(st.lists(st.one_of(st.binary(), st.text(), st.integers()), min_size=1, max_size=9))
def test_server_reads_encoded_command(arguments):
    received = RequestParser(RequestLimits()).receive(encode_command(*arguments))
    assert received == [[a if isinstance(a, bytes) else str(a).encode() for a in arguments]]


single = st.one_of(
    st.none(),
    st.integers(-(2**63), 2**63 - 1),
    st.binary(max_size=20),
    st.sampled_from([SimpleString("OK"), ErrorReply("ERR", "a b"), ErrorReply("E", "")]),
)
nested = st.recursive(single, lambda inner: st.lists(inner, max_size=4), max_leaves=8)


def plain(reply):
    match reply:
        case SimpleString(text):
            return text.encode()
        case list():
            return [plain(item) for item in reply]
        case _:
            return reply


@pytest.mark.long
@given(st.lists(nested, max_size=6), st.lists(st.integers(0, 500), max_size=5))
def test_replies_in_any_chunks(sent, places):
    data = b"".join(encode_reply(reply, 2) for reply in sent)
    received, error = parse(cut(data, places))
    assert received == [plain(reply) for reply in sent]
    assert error is None


garbage = st.one_of(
    st.binary(max_size=60),
    st.text(alphabet="+-:$*%_,#=>~(01239\r\n ab", max_size=60).map(str.encode),
)


@given(garbage, st.integers(0, 60))
@pytest.mark.long
def test_any_bytes_in_two_chunks(data, place):
    replies, error = parse([data])
    in_chunks, error_in_chunks = parse([data[:place], data[place:]])
    assert error_in_chunks == error
    assert error is not None or in_chunks == replies


@pytest.mark.parametrize("length", [64, 65, 129, 300])
@pytest.mark.parametrize("chunk_bytes", [1, 700, 10_000])
def test_long_arrays(length, chunk_bytes):
    kinds = [
        (b"$2\r\n\r\n\r\n", b"\r\n"),
        (b":-5\r\n", -5),
        (b"$-1\r\n", None),
        (b"+OK\r\n", b"OK"),
    ]
    items = [(b"*1\r\n:1\r\n", [1]) if n == 150 else kinds[n % 4] for n in range(length)]
    data = b"*%d\r\n%b" % (length, b"".join(item for item, _ in items)) + b":7\r\n" * 70
    chunks = [data[start : start + chunk_bytes] for start in range(0, len(data), chunk_bytes)]
    assert parse(chunks) == ([[value for _, value in items], *[7] * 70], None)


def test_limit_may_be_a_float():
    assert type(ReplyLimits(max_reply_bytes=1e6).max_reply_bytes) is int
