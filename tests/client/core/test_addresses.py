import re

import pytest

from quorate.client.core.urls import parse_urls
from quorate.protocol.addresses import clean_address, parse_address, parse_servers


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:7001", "127.0.0.1", 7001),
        ("db-1.example.org:1", "db-1.example.org", 1),
        ("[::1]:65535", "::1", 65535),
    ],
)
def test_parse_address(text, host, port):
    assert parse_address(text) == (host, port)


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "the host is missing; write HOST:PORT, for example 127.0.0.1:7001"),
        (":7001", "the host is missing; write HOST:PORT, for example 127.0.0.1:7001"),
        ("7002", "the host is missing; write HOST:PORT, for example 127.0.0.1:7002"),
        ("[]:7001", "the host is missing; write HOST:PORT, for example 127.0.0.1:7001"),
        ("host", "the port is missing; write HOST:PORT, for example host:7001"),
        ("host:", "the port is missing; write HOST:PORT, for example host:7001"),
        ("::1", "the port is missing; write [HOST]:PORT, for example [::1]:7001"),
        ("[::1]", "the port is missing; write [HOST]:PORT, for example [::1]:7001"),
        ("[::1:7001", "a bracket is not closed; write [HOST]:PORT, for example [::1]:7001"),
        ("::1:7001", "an IPv6 host needs brackets: write [::1]:7001 if 7001 is the port"),
        ("host:7001:8001", "it has more than one colon; write HOST:PORT, for example"),
        *(
            (f"host:{port}", f"'{port}' is not a port, which is a number from 1 to 65535; write")
            for port in ("0", "65536", "-1", "x", "²", "7001-7003", "9" * 5000)
        ),
    ],
)
def test_bad_address_is_explained(text, problem):
    for parse in (parse_address, clean_address):
        with pytest.raises(ValueError, match=re.escape(f"address {text!r}: {problem}")):
            parse(text)


@pytest.mark.parametrize(
    ("typed", "address"),
    [
        (" host:7001\r\n", "host:7001"),
        ("'host:7001'", "host:7001"),
        ("\u201chost:7001\u201d", "host:7001"),
        ("http://host:7001", "host:7001"),
        ("http://host:7001/", "host:7001"),
        ("redis://host:7001/0", "host:7001"),
        ("REDIS://[::1]:7001", "[::1]:7001"),
        ("host:7001/", "host:7001"),
        ("fe80:1:2:3:4:5:6:7:7001", "[fe80:1:2:3:4:5:6:7]:7001"),
    ],
)
def test_clean_address(typed, address):
    assert clean_address(typed) == address
    assert parse_servers([typed]) == (address,)


@pytest.mark.parametrize(
    ("typed", "problem"),
    [
        (
            "redis://host:7001/3",
            "an address cannot select a database, so leave out /3; write host:700",
        ),
        ("rediss://host:7001", "rediss:// asks for encryption, which is chosen by options"),
        ("ftp://host:7001", "ftp:// is not known here"),
        ("redis://host", "the port is missing; write HOST:PORT, for example host:7001"),
        ("/run/redis.sock", "the host is missing"),
    ],
)
def test_unsupported_address_is_refused(typed, problem):
    with pytest.raises(ValueError, match=re.escape(f"bad server address {typed!r}: {problem}")):
        clean_address(typed)


def test_password_is_not_repeated():
    with pytest.raises(ValueError, match=r"address '\.\.\.@host:1': it holds a user or a password"):
        clean_address("redis://me:secret@host:1")


@pytest.mark.parametrize(
    "servers",
    [
        *("a:1,b:2", " a:1 , b:2 ", "a:1 b:2", "a:1;b:2", "a:1,b:2,", '"a:1,b:2"', "a:1\nb:2\n"),
        *(["a:1", "b:2"], ("a:1", "b:2", "a:1"), ["a:1,b:2"], "http://a:1/ redis://b:2/0"),
    ],
)
def test_parse_servers(servers):
    assert parse_servers(servers) == ("a:1", "b:2")


@pytest.mark.parametrize("servers", ["", " , ", [], [""]])
def test_missing_servers_are_refused(servers):
    with pytest.raises(ValueError, match="no server address given: write HOST:PORT"):
        parse_servers(servers)


def test_bad_one_of_several_is_named():
    with pytest.raises(ValueError, match=r"address '127.0.0.1:70002': '70002' is not a port"):
        parse_servers("127.0.0.1:7001,70002")


@pytest.mark.parametrize(
    ("typed", "servers"),
    [
        ("localhost", "localhost:7001"),
        ("7002", "127.0.0.1:7002"),
        (":7002,7003", "127.0.0.1:7002 127.0.0.1:7003"),
        ("db-1.example.org,10.0.0.2", "db-1.example.org:7001 10.0.0.2:7001"),
        ("redis://db:1/0,2", "db:1 db:2"),
        ("[::1],7002", "[::1]:7001 [::1]:7002"),
    ],
)
def test_short_forms(typed, servers):
    assert parse_servers(typed) == parse_urls(typed).servers == tuple(servers.split())


def test_address_of_wrong_type():
    addresses = [("127.0.0.1", 7001)]
    with pytest.raises(TypeError, match="tuple"):
        parse_servers(addresses)
