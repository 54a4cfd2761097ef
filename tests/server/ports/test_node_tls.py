"""A node's TLS files, and the sessions made from them."""

import base64
import re
import shutil
import ssl

import pytest
from cryptography.hazmat.primitives import serialization
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.runtime.tls.session import RECORD_BYTES, TlsSession
from quorate.runtime.tls_settings import CertificateError, TlsSettings
from quorate.server.ports.node_tls import NodeTls


def load(directory):
    tls = NodeTls(TlsSettings(directory=directory), 1, "h:1")
    tls.set_cluster("c")
    return tls.contexts


def lock_key(_authority, own):
    key = serialization.load_pem_private_key(own.key.read_bytes(), None)
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    own.key.write_bytes(key.private_bytes(*form, serialization.BestAvailableEncryption(b"x")))


@pytest.mark.long
@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        (lambda _, own: own.key.unlink(), "cannot read .*node-1.key: No such file"),
        (lambda _, own: own.key.write_text(""), "node-1.key: it is empty"),
        (lambda _, own: own.cert.write_bytes(b"0\x82"), "node-1.crt has to hold certificates"),
        (lambda a, _: a.ca.write_text(""), "ca.crt: it is empty"),
        (lambda a, _: shutil.copy(a.ca, a.directory / "ca.crl"), "ca.crl has to hold lists"),
        (lambda a, own: shutil.copy(a.issue("x").key, own.key), "is not the key of"),
        (lock_key, "has a pass phrase"),
        (lambda a, _: a.renew("node-1", days=-0.01), "has expired.*renew it"),
        (lambda a, _: a.issue("node-1"), "both serverAuth and clientAuth"),
        (lambda a, _: a.issue_node("d", 1, ["h"]), "is for quorate://d/1: .* for quorate://c/1$"),
        (lambda a, _: a.issue("node-1", hosts=["g"]), "is for g: .* for quorate://c/1 or h$"),
        (
            lambda a, _: shutil.copy(CertificateAuthority.create(a.directory / "b").ca, a.ca),
            "an authority",
        ),
    ],
)
def test_unusable_files(tmp_path, spoil, message):
    authority = CertificateAuthority.create(tmp_path)
    spoil(authority, authority.issue_node("c", 1, ["h"]))
    with pytest.raises(CertificateError, match=message):
        load(tmp_path)


@pytest.mark.parametrize("tag", [b"\x00", b"\x03", b"\x0c\x01"])
@pytest.mark.parametrize("name", ["ca.crl", "ca.crt", "node-1.crt"])
@pytest.mark.long
def test_a_damaged_name_inside_of_a_file(tmp_path, name, tag):
    """`cryptography` parses a name when it is first used. That error ended a running node."""
    authority = CertificateAuthority.create(tmp_path)
    authority.issue_node("c", 1, ["h"])
    authority.issue("client")
    authority.revoke("client")
    first, *lines, last = (tmp_path / name).read_bytes().splitlines(keepends=True)
    common_name = b"\x06\x03\x55\x04\x03"
    whole = base64.b64decode(b"".join(lines))
    damaged = re.sub(common_name + b"." * len(tag), common_name + tag, whole, flags=re.DOTALL)
    (tmp_path / name).write_bytes(first + base64.encodebytes(damaged) + last)
    with pytest.raises(CertificateError, match=name):
        load(tmp_path)


def test_files_from_windows(tmp_path):
    authority = CertificateAuthority.create(tmp_path)
    own = authority.issue_node("c", 1, ["h"])
    for path in (authority.ca, own.cert, own.key):
        path.write_text(path.read_text(), encoding="utf-8-sig", newline="\r\n")
    assert load(tmp_path).own.names == ("h",)


def sessions(caller, called):
    client, server = TlsSession(caller.to_peers), TlsSession(called.from_peers)
    while not server.is_established:
        client.shake_hands(server.take_output())
        server.shake_hands(client.take_output())
    return client, server


@pytest.mark.long
def test_a_change_of_the_authority(tmp_path):
    old, new = (
        CertificateAuthority.create(tmp_path / "old"),
        CertificateAuthority.create(tmp_path / "new"),
    )
    for authority in (old, new):
        authority.issue_node("c", 1, [])
    at_the_end = load(new.directory)
    both = old.ca.read_text() + new.ca.read_text()
    for authority in (old, new):
        authority.ca.write_text(both)
    sessions(load(old.directory), load(new.directory))
    sessions(load(new.directory), at_the_end)
    with pytest.raises(ssl.SSLCertVerificationError):
        sessions(load(old.directory), at_the_end)


@pytest.fixture(scope="module")
def contexts(tmp_path_factory):
    authority = CertificateAuthority.create(tmp_path_factory.mktemp("certs"))
    authority.issue_node("c", 1, [])
    return load(authority.directory)


@pytest.mark.long
@settings(max_examples=40)
@given(st.lists(st.integers(0, 3 * RECORD_BYTES), max_size=5), st.integers(20, 3 * RECORD_BYTES))
def test_data_arrives_however_it_is_cut(contexts, sizes, step):
    client, server = sessions(contexts, contexts)
    writes = [bytes([number]) * size for number, size in enumerate(sizes)]
    sent = b"".join(map(client.encrypt, writes)) + client.finish()
    received = [server.decrypt(sent[at : at + step]) for at in range(0, len(sent), step)]
    assert b"".join(received) == b"".join(writes)
    assert server.has_ended
    assert client.decrypt(server.encrypt(b"a last reply")) == b"a last reply"
