"""The options of `quorate serve` for TLS and the administrator's password."""

import pytest
from tests.cli.serve.test_options import options, refusal, with_members

from quorate.cli.serve.options import ADMIN_PASSWORD_VARIABLE, server_config

PUBLIC = "--listen-peer=0.0.0.0:8001"


def config(*arguments):
    return server_config(options(*with_members(*arguments)))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([PUBLIC], "has no TLS and was given no password"),
        ([PUBLIC, "--tls-dir=d"], "this node was given no password"),
        ([PUBLIC, "--tls-dir=d", "--tls-mode=prefer"], "accepts plain text"),
        (["--tls-cert=c"], "TLS needs --tls-ca and --tls-key too"),
        (["--tls-mode=require"], "TLS needs"),
        (["--tls-auth-clients"], "TLS needs"),
        (["--tls-public-cert=c"], "the nodes need certificates for each other"),
        (["--tls-dir=d", "--tls-public-key=k"], "needs --tls-public-cert"),
        (["--tls-dir="], "--tls-dir takes a path"),
        (["--reset-admin"], "needs the new password"),
        (["--admin-password-file=missing"], "No such file"),
    ],
)
def test_refusals(arguments, message):
    assert message in refusal(*with_members(*arguments))


def test_a_public_address_with_tls_and_a_password(monkeypatch):
    monkeypatch.setenv(ADMIN_PASSWORD_VARIABLE, "secret\n")
    secure = config(PUBLIC, "--tls-dir=d")
    assert (secure.exposure, secure.settings.admin_password) == ("", b"secret")
    assert "has no TLS" in config(PUBLIC, "--insecure").exposure


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_password_files(tmp_path, encoding, end):
    (tmp_path / "p").write_bytes(f"sé cret{end}".encode(encoding))
    found = config(f"--admin-password-file={tmp_path}/p")
    assert found.settings.admin_password == "sé cret".encode()


@pytest.mark.parametrize("text", ["", "\n", "one\ntwo"])
def test_a_password_is_one_line(tmp_path, monkeypatch, text):
    (tmp_path / "p").write_text(text)
    assert "one line" in refusal(*with_members(f"--admin-password-file={tmp_path}/p"))
    monkeypatch.setenv(ADMIN_PASSWORD_VARIABLE, text)
    assert "one line" in refusal(*with_members())
