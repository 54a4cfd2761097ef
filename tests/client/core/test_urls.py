import traceback

import pytest

from quorate import Redis
from quorate.client.core.urls import Urls, parse_urls


@pytest.mark.parametrize(
    ("text", "has_tls", "username", "password"),
    [
        ("a:1,redis://b:2/0", False, None, None),
        ("a:1 REDISS://b:2", True, None, None),
        ("'rediss://app:secret@a:1/0',b:2", True, b"app", b"secret"),
        ("redis://:secret@a:1,redis://:secret@b:2", False, None, b"secret"),
        ("redis://app:@a:1,b:2", False, b"app", None),
        ("redis://me@work:secret%2C%ff:/@?#+@a:1,b:2", False, b"me@work", b"secret,\xff:/@?#+"),
    ],
)
def test_tls_and_login_hold_for_all_servers(text, has_tls, username, password):
    assert parse_urls(text) == Urls(("a:1", "b:2"), has_tls, username, password)
    assert "secret" not in repr(parse_urls(text))


@pytest.mark.parametrize(
    "text",
    [
        *("redis://app:secret@a", "redis://app:secret@a:1/3", "ftp://app:secret@a:1"),
        *("redis://app:secret,secret@a:1", "redis://app:x@secret secret;x@a:1"),
        *("redis://secret@a:1", "app:secret@a:1", "rediss://a:1?password=secret"),
        "redis://:secret@a:1,redis://:secret2@b:1",
        *("a:1,password=secret", "a:1;Password = secret", "a:1,password=x@secret,secret:1"),
        *("redis://a:1?password=x@secret", "a:1,password:secret", "a:1 password secret"),
    ],
)
def test_no_error_shows_the_password(text):
    with pytest.raises(ValueError, match="server address") as raised:
        parse_urls(text)
    assert "secret" not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize(
    "text",
    [
        *("a:1,password=secret", "app:secret,secret@a:1", "redis://a:1,password=secret"),
        *("redis://:secret/secret@a:1", "redis://app:secret,x?secret@a:1,b:2"),
    ],
)
def test_no_error_of_quorate_redis_shows_the_password(text):
    with pytest.raises(ValueError, match=r"bad (server address|URL)") as raised:
        Redis.from_url(text) if "://" in text else Redis(host=text)
    assert "secret" not in "".join(traceback.format_exception(raised.value))
