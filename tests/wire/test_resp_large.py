"""Requests beyond the limits of level 1."""

import tracemalloc

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.wire.helpers import cut, one_by_one

from quorate.wire.errors import ProtocolError
from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import LargeRequestLimits, RefusedRequest, RequestLimits
from quorate.wire.resp_parser import RequestParser

pytestmark = pytest.mark.lowest_versions

SMALL = RequestLimits(
    max_arguments=10, max_bulk_bytes=100, max_request_bytes=1000, max_inline_bytes=300
)
LARGE = LargeRequestLimits(
    max_arguments=20, max_argument_bytes=2000, max_request_bytes=3000, max_skipped_bytes=9000
)
PING = encode_command("PING")


def parse(chunks):
    """Returns all requests, with the reason in place of a refused one, and the error or None."""
    parser, requests = RequestParser(SMALL), []
    parser.large_limits = LARGE
    try:
        for chunk in chunks:
            requests += parser.receive(chunk)
    except ProtocolError as error:
        return plain(requests + error.requests), str(error)
    assert parser.kept_bytes == 0
    return plain(requests), None


def plain(requests):
    return [each.reason if isinstance(each, RefusedRequest) else each for each in requests]


LARGE_REQUESTS = [
    [b"SET", b"k", b"v" * 2000],
    [b"SET", b"k" * 500, b""],
    [b"MSET", *[b"12345"] * 19],
    [b"MSET", b"k", b"v" * 2000, b"l", b"v" * 990],
]
REFUSED = [
    ([b"SET", b"k", b"v" * 2001], "string exceeds maximum allowed size (2000 bytes)"),
    ([b"SET", b"k" * 8000, b"v"], "string exceeds maximum allowed size (2000 bytes)"),
    ([b"MSET", *[b"v" * 100] * 8, b"w" * 2001], "string exceeds maximum allowed size (2000 bytes)"),
    ([b"MSET", *[b""] * 20], "request exceeds maximum of 20 arguments"),
    (
        [b"MSET", b"k", b"v" * 2000, b"l", b"v" * 995],
        "request exceeds maximum allowed size (3000 bytes)",
    ),
]


@pytest.mark.parametrize("split", [lambda data: [data], one_by_one], ids=["whole", "by byte"])
def test_large_requests_between_others(split):
    for words in LARGE_REQUESTS:
        data = PING + encode_command(*words) + PING
        assert parse(split(data * 2)) == ([[b"PING"], words, [b"PING"]] * 2, None)


@pytest.mark.parametrize("split", [lambda data: [data], one_by_one], ids=["whole", "by byte"])
def test_too_large_request_is_skipped(split):
    for words, reason in REFUSED:
        data = PING + encode_command(*words) + PING
        assert parse(split(data * 2)) == ([[b"PING"], reason, [b"PING"]] * 2, None)


@pytest.mark.long
@settings(max_examples=200)
@given(
    st.lists(st.sampled_from([([b"PING"], None), *((w, None) for w in LARGE_REQUESTS), *REFUSED])),
    st.lists(st.integers(0, 2**16)),
)
def test_any_chunks(requests, places):
    data = b"".join(encode_command(*words) for words, _ in requests)
    expected = [words if reason is None else reason for words, reason in requests]
    assert parse(cut(data, places)) == (expected, None)


def test_refusal_does_not_wait_for_the_value():
    parser = RequestParser(RequestLimits())
    parser.large_limits = LargeRequestLimits(max_argument_bytes=2**24)
    (refused,) = parser.receive(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000000\r\n")
    assert refused.reason == "string exceeds maximum allowed size (16777216 bytes)"
    piece = bytes(2**20)
    tracemalloc.start()
    try:
        for _ in range(95):
            assert parser.receive(piece) == []
        assert tracemalloc.get_traced_memory()[1] < 2**22
    finally:
        tracemalloc.stop()
    assert parser.receive(bytes(100_000_000 - 95 * 2**20) + b"\r\n" + PING) == [[b"PING"]]


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"*3\r\n$3\r\nSET\r\n$9001\r\n", "Protocol error: invalid bulk length"),
        (b"*30\r\n$-1\r\n", "Protocol error: invalid bulk length"),
        (b"*30\r\n:1\r\n", "Protocol error: expected '$', got ':'"),
        (b"*1\r\n$101\r\n" + b"x" * 103, "Protocol error: expected CRLF after a bulk string"),
    ],
)
def test_errors_end_the_connection(data, error):
    requests, found = parse([PING + data])
    assert requests[0] == [b"PING"]
    assert found == error
    assert parse(one_by_one(PING + data))[1] == error


@pytest.mark.long
def test_requests_are_counted_from_any_byte_on():
    commands = [[b"PING"], LARGE_REQUESTS[2], [b"SET", b"k", b"v" * 150], REFUSED[3][0], [b"PING"]]
    data = b"PING\r\n" + b"".join(encode_command(*words) for words in commands)
    for position in range(len(data)):
        parser = RequestParser(SMALL)
        parser.large_limits = LARGE
        count = len(parser.receive(data[:position])) + parser.stop_keeping()
        for begin in range(position, len(data), 7):
            count += len(parser.receive(data[begin : begin + 7]))
            assert parser.kept_bytes < 10
        assert count == 1 + len(commands)
        assert not parser.is_inside_request
