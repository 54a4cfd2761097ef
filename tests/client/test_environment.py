"""Which cluster and login a client takes from the environment. Nothing connects here."""

import os

import pytest

from quorate import AsyncClerk, Clerk
from quorate.client.connection.environment import default_access, default_urls

NO_FILES = (None, None, None)


@pytest.fixture(autouse=True)
def empty_environment(monkeypatch):
    for name in [name for name in os.environ if name.startswith("QUORATE_")]:
        monkeypatch.delenv(name)


@pytest.mark.parametrize("text", [None, "", " "])
def test_default_is_the_local_cluster(monkeypatch, text):
    if text is not None:
        monkeypatch.setenv("QUORATE_SERVERS", text)
    assert default_urls().servers == ("127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003")


@pytest.mark.parametrize("kind", [Clerk, AsyncClerk])
def test_only_a_clerk_without_servers_reads_the_variables(monkeypatch, kind):
    monkeypatch.setenv("QUORATE_SERVERS", "db:x")
    monkeypatch.setenv("QUORATE_PASSWORD_FILE", "/missing")
    kind("db:1")
    with pytest.raises(ValueError, match=r"^QUORATE_SERVERS: bad server address 'db:x'"):
        kind()
    monkeypatch.setenv("QUORATE_SERVERS", "db:1")
    with pytest.raises(ValueError, match="/missing"):
        kind()


def test_arguments_win_over_variables_and_these_over_urls(monkeypatch, tmp_path):
    def login(username=None, password=None):
        return default_access(default_urls(), username, password, None, NO_FILES).login[1:]

    monkeypatch.setenv("QUORATE_SERVERS", "redis://url:url@db:1")
    assert login() == (b"url", b"url")
    monkeypatch.setenv("QUORATE_USER", "app")
    monkeypatch.setenv("QUORATE_PASSWORD", "variable")
    assert login() == (b"app", b"variable")
    (tmp_path / "password").write_text("file\n")
    monkeypatch.setenv("QUORATE_PASSWORD_FILE", str(tmp_path / "password"))
    assert login() == (b"app", b"file")
    assert login("me", "argument") == (b"me", b"argument")


def test_variables_ask_for_tls_unless_the_program_refuses(monkeypatch, tmp_path):
    def context(tls=None):
        return default_access(default_urls(), None, None, tls, NO_FILES).tls

    assert context() is None
    monkeypatch.setenv("QUORATE_TLS", "maybe")
    with pytest.raises(ValueError, match="QUORATE_TLS is 'maybe'"):
        context()
    monkeypatch.setenv("QUORATE_TLS", "True")
    assert context() is not None
    monkeypatch.setenv("QUORATE_TLS_DIR", str(tmp_path))
    with pytest.raises(ValueError, match=r"ca\.crt"):
        context()
    assert context(tls=False) is None
