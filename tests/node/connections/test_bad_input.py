"""Bad input harms only the client's own connection, and each request gets one reply."""

import time

import hiredis
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.node.memory_cluster import Cluster

from quorate.compilation import IS_COMPILED
from quorate.kv.writes import sources_of
from quorate.node.parts import COMMANDS

MEBIBYTE = 1024 * 1024

MALFORMED = [
    (b"*1\r\n:1\r\n", "expected '$', got ':'"),
    (b"*1\r\n*1\r\n$4\r\nPING\r\n", "expected '$', got '*'"),
    (b"*1\r\n+PING\r\n", "expected '$', got '+'"),
    (b"*2\r\n$4\r\nECHO\r\n$-1\r\n", "invalid bulk length"),
    (b"*1\r\n$x\r\n", "invalid bulk length"),
    (b"*1\r\n$4\r\nPINGxx", "expected CRLF"),
    (b"*x\r\n", "invalid multibulk length"),
    (b"*1000000000\r\n", "expected '$'"),
    (b"*1\r\n$1000000000\r\n", "invalid bulk length"),
    (b'GET "k\r\n', "unbalanced quotes"),
    (b"GET 'k'k\r\n", "unbalanced quotes"),
    (b"x" * 70_000, "too big inline request"),
    (b"\x00" * 70_000, "too big inline request"),
]


def is_alive(cluster):
    """Whether each node still serves."""
    clients = [server.connect() for server in cluster.up]
    for client in clients:
        client.send("SET", "alive", "yes")
        client.send("GET", "alive")
    cluster.settle()
    replies = [client.take_replies() for client in clients]
    for client in clients:
        client.close()
    return replies == [[b"OK", b"yes"]] * len(clients)


@pytest.mark.long
@pytest.mark.parametrize(("request_", "error"), MALFORMED, ids=lambda value: repr(value)[:30])
def test_malformed_frame_ends_connection(cluster, request_, error):
    server = cluster.followers[0]
    client, other = server.connect(), server.connect()
    client.send_raw(b"SET k v\r\n" + request_ + b"\r\nPING\r\n", b"PING\r\n")
    cluster.settle()
    first, second = client.take_replies()
    assert first == b"OK"
    assert isinstance(second, hiredis.ReplyError)
    assert str(second).startswith("ERR Protocol error: ")
    assert error in str(second)
    assert client.is_closed
    assert not other.is_closed
    assert is_alive(cluster)


@pytest.mark.parametrize("method", ["POST", "GET", "PUT"])
def test_browser_cannot_write(cluster, method):
    # To connect to a loopback port needs no rights, and a browser does so for any page: the body
    # of its request would be read as inline commands.
    client = cluster.followers[0].connect()
    body = "SET stolen yes\r\n"
    client.send_raw(
        f"{method} / HTTP/1.1\r\nHost: localhost:7001\r\nOrigin: http://evil.example\r\n"
        f"Content-Type: text/plain\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    )
    cluster.settle()
    assert client.take().endswith(b"-ERR Protocol error: this is HTTP, not RESP\r\n")
    assert client.is_closed
    other = cluster.leader.connect()
    other.send("EXISTS", "stolen")
    cluster.settle()
    assert other.take() == b":0\r\n"


@pytest.mark.parametrize("nothing", [b"*0\r\n", b"*-1\r\n", b"*-100\r\n", b"\r\n", b"\n", b" \r\n"])
@pytest.mark.long
def test_empty_request_is_ignored(cluster, nothing):
    client = cluster.leader.connect()
    client.send_raw(nothing * 3 + b"PING\r\n" + nothing)
    cluster.settle()
    assert client.take() == b"+PONG\r\n"


@pytest.mark.long
@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (("APPEND", "k", b"x" * (16 * MEBIBYTE + 1)), "string exceeds maximum allowed size"),
        (("GET", b"k" * (64 * 1024 + 1)), "key exceeds maximum allowed size"),
        (("NOSUCH", "a", "b"), "unknown command 'NOSUCH', with args beginning with: 'a' 'b' "),
        (("GET",), "wrong number of arguments for 'get' command"),
        (("MSET", "a"), "wrong number of arguments for 'mset' command"),
        (("SET", "k", "v", "EX"), "syntax error"),
        (("ONCE", "1", "1", "0", "GET", "k"), "ONCE takes a write command; 'GET' is none"),
        (("ONCE", "x", "1", "0", "SET", "k", "v"), "session is not a whole number"),
    ],
    ids=lambda value: " ".join(str(part)[:8] for part in value) if type(value) is tuple else "",
)
def test_bad_command_keeps_the_connection(cluster, request_, error):
    client = cluster.followers[0].connect()
    client.send(*request_)
    client.send("PING")
    cluster.settle()
    refusal, pong = client.take_replies()
    assert isinstance(refusal, hiredis.ReplyError)
    assert str(refusal).startswith("ERR ")
    assert error.strip() in str(refusal)
    assert pong == b"PONG"


@pytest.mark.long
def test_too_large_value_is_refused(cluster):
    client = cluster.leader.connect()
    client.send("SET", "k", b"v" * (16 * MEBIBYTE + 1))
    client.send("SET", b"k" * (64 * 1024 + 1), "v")
    client.send("SET", b"k" * (64 * 1024), b"v" * 16 * MEBIBYTE)
    cluster.settle()
    too_long, too_long_key, ok = client.take_replies()
    assert str(too_long) == "ERR string exceeds maximum allowed size (16777216 bytes)"
    assert str(too_long_key) == "ERR key exceeds maximum allowed size (65536 bytes)"
    assert ok == b"OK"


HARD_WORK = {
    "HELLO with many options": ["HELLO", "3", *["SETNAME", "a"] * 32_000],
    "many patterns": ["CONFIG", "GET", *[f"a{number}*" for number in range(60_000)]],
    "a long pattern": ["CONFIG", "GET", "*a" * 500_000],
    "many descriptions": ["COMMAND", "INFO", *["get"] * 65_000],
    "a long name": ["CLIENT", "SETNAME", "x" * 2_000_000],
    "many unknown arguments": ["NOSUCH", *["x"] * 65_000],
    "ONCE within ONCE": ["ONCE", "1", "1", "0"] * 16_000,
    "many keys": ["EXISTS", *["k"] * 65_000],
}


@pytest.mark.both_builds
@pytest.mark.long
@pytest.mark.parametrize("words", HARD_WORK.values(), ids=HARD_WORK.keys())
@pytest.mark.processor(5)
def test_no_request_blocks_the_node(cluster, words):
    # Each of the first three once took several seconds; a leader that is silent for half a second
    # is replaced. The limit leaves room for a slow machine.
    client = cluster.leader.connect()
    client.send(*words)
    cluster.settle()
    assert len(client.take_replies()) == 1
    assert not client.is_closed


def seconds_of(cluster, command):
    """Returns the processor time that 300 such commands take."""
    client = cluster.leader.connect()
    client.send_raw(f"{command}\r\n".encode() * 300)
    began = time.process_time()
    cluster.settle()
    took = time.process_time() - began
    assert len(client.take_replies()) == 300
    client.close()
    return took


@pytest.mark.both_builds
@pytest.mark.long
@pytest.mark.parametrize("command", ["INFO", "HELLO"])
def test_status_commands_are_cheap(cluster, command):
    # These commands once took six times as long as a PING. Ten clients that sent nothing else made
    # all others wait for a second on a busy machine. The test alternates between the two commands,
    # because the speed of a processor changes.
    rounds = [(seconds_of(cluster, command), seconds_of(cluster, "PING")) for _ in range(15)]
    quickest, quickest_ping = map(min, zip(*rounds, strict=True))
    # Compiling makes PING about twice as quick, but not these commands.
    assert quickest < (8 if IS_COMPILED else 4) * quickest_ping


# ---------------------------------------------------------------------- anything

arguments = st.one_of(
    st.binary(max_size=6),
    st.sampled_from([b"k", b"0", b"1", b"-1", b"3", b"GET", b"SETNAME", b"INFO", b"DOCS", b"*"]),
    st.integers(-(2**70), 2**70).map(lambda number: b"%d" % number),
)
names = st.one_of(
    st.sampled_from(list(COMMANDS)),
    st.sampled_from([name.lower() for name in COMMANDS]),
    st.binary(max_size=5),
)
requests = st.builds(
    lambda name, rest: [name, *rest], names, st.lists(arguments, max_size=6)
).filter(lambda words: not ends_or_mutes(words))


def ends_or_mutes(words):
    """Whether the client gets other than one reply for this command or a later one."""
    match [word.upper() for word in words]:
        case [b"QUIT" | b"MONITOR", *_] | [b"CLIENT", b"REPLY", *_]:
            return True
        case [name, *_]:
            has_reply_for_each_channel = name.endswith(b"SUBSCRIBE")
            return has_reply_for_each_channel or bool(sources_of([name, *words[1:]]))  # it waits


def connect():
    cluster = Cluster(1)
    cluster.run_until_led()
    return cluster, cluster.leader.connect()


@pytest.mark.long
@settings(max_examples=settings().max_examples // 2)
@given(requests=st.lists(requests, max_size=8))
def test_each_request_has_one_answer(requests):
    cluster, client = connect()
    for request in requests:
        client.send(*request)
    cluster.settle()
    assert len(client.take_replies()) == len(requests)
    assert not client.is_closed
    assert is_alive(cluster)
