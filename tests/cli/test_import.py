"""The argument SOURCE of `quorate import`. tests/migration runs the command."""

import pytest

from quorate.cli.import_ import Server, parse_source


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("redis://cache", Server("cache:6379")),
        ("valkey://[::1]/", Server("[::1]:6379")),
        ("REDISS://a%40b@cache:1/0", Server("cache:1", has_tls=True, user=b"a@b")),
        ("cache:6380", Server("cache:6380")),
        ("dump.rdb", None),
        ("old/dump-12:30", None),
        ("-", None),
    ],
)
def test_source_is_a_server_or_a_file(text, expected):
    assert parse_source(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "redis://:sec/ret@cache",
        "redis://cache?password=secret",
        "me:secret@cache:1",
        "redis://cache/2",
        "redis://cache:99999",
        "redis://",
        "https://me:secret@cache",
    ],
)
def test_wrong_source_is_refused_without_its_password(text):
    with pytest.raises(ValueError, match=r"give|leave out|bad server address") as refusal:
        parse_source(text)
    assert "sec" not in str(refusal.value)
