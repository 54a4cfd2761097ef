"""A client without TLS sends its password only to a server that accepts plain text."""

import pytest

from quorate.client.connection.encryption import Encryption
from quorate.server.clients.connection import PLAIN_TEXT_REFUSAL
from quorate.wire.resp_client import encode_command

REMOTE = "db1:7001"
LOGIN = encode_command("AUTH", "app", "secret")
GET = encode_command("GET", "k")


@pytest.mark.parametrize(
    "reply",
    [
        b"+RESET\r\n",
        b"-NOAUTH Authentication required.\r\n",
        b"-ERR 'RESET' is refused: this node replicates a class and has no keys.\r\n",
        b"-ERR unknown command `RESET`, with args beginning with: \r\n",
    ],
)
def test_login_waits_for_the_whole_reply(reply):
    encryption = Encryption(REMOTE, None)
    assert encryption.send(b"") == b""
    assert encryption.send(LOGIN) == encode_command("RESET")
    assert encryption.send(GET) == b""
    *waiting, last = (encryption.receive(bytes([each])) for each in reply)
    assert set(waiting) == {(b"", b"")}
    assert last == (b"", LOGIN + GET)
    assert encryption.changes_nothing


@pytest.mark.parametrize(
    "reply",
    [
        PLAIN_TEXT_REFUSAL,
        b"-ERR max number of clients reached\r\n",
        b"-DENIED Redis is running in protected mode\r\n",
        b"\x15\x03\x03\x00\x02\x02\x32",  # a TLS alert
        b"HTTP/1.1 400 Bad Request\r\n",
        b"+" * 2000,
    ],
    ids=lambda reply: reply[:20],
)
def test_rejection_answers_the_login(reply):
    encryption = Encryption(REMOTE, None)
    encryption.send(LOGIN)
    assert encryption.receive(reply) == (reply, b"")
    assert encryption.receive(b"+OK\r\n") == (b"+OK\r\n", b"")
    assert encryption.send(LOGIN) == b""
    assert not encryption.changes_nothing


@pytest.mark.parametrize(
    ("server", "first"),
    [("127.0.0.1:7001", LOGIN), ("[::1]:7001", LOGIN), ("localhost:7001", LOGIN), (REMOTE, GET)],
)
def test_other_connections_need_no_round_trip(server, first):
    assert Encryption(server, None).send(first) == first
