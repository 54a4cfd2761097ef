"""Nodes and clients read files for TLS in every usual form, and name the mistake in the others."""

import base64
import json
import os
import ssl
import textwrap

import pytest
import redis.asyncio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.serialization import pkcs7, pkcs12
from tests.runtime.tls.pki import (
    AUTHORITY,
    DER,
    FOR_HOST,
    HOST,
    ISSUING,
    NODE,
    PEM,
    PLAIN,
    ROOT,
    SERVER_ONLY,
    make,
    pem,
    shake_hands,
)

import quorate.asyncio
from quorate.client.connection.access import client_context
from quorate.client.connection.environment import tls_files
from quorate.runtime.tls.failures import describe_failure, tls_problem
from quorate.runtime.tls.session import TlsSession
from quorate.runtime.tls_settings import CertificateError, TlsSettings
from quorate.server.ports.node_tls import NodeTls

CHAIN, KEY = pem(NODE, ISSUING), NODE.key_bytes()
LOCKED = serialization.BestAvailableEncryption(b"x")
TRADITIONAL = serialization.PrivateFormat.TraditionalOpenSSL
GOOD = {"ca": pem(ROOT), "cert": CHAIN, "key": KEY}


def save(folder, **contents):
    """Returns the paths of a node's files; None leaves one out."""
    contents = {name: each for name, each in (GOOD | contents).items() if each is not None}
    for name, content in contents.items():
        (folder / name).write_bytes(content)
    return {name: folder / name for name in contents}


def node_with(**settings):
    tls = NodeTls(TlsSettings(authenticates_clients=True, **settings), 1, f"{HOST}:1")
    tls.set_cluster("c")
    return tls


def each_file(change):
    return {name: change(content) for name, content in GOOD.items()}


def in_pkcs12(encryption):
    others = [ISSUING.certificate]
    return pkcs12.serialize_key_and_certificates(b"n", NODE.key, NODE[0], others, encryption)


FORMS = {
    "root first": {"cert": pem(ROOT, ISSUING, NODE)},
    "repeated and unrelated": {"cert": pem(make("old", ISSUING), NODE, ISSUING, NODE)},
    "joined without a line break": {"cert": pem(NODE).rstrip() + pem(ISSUING)},
    "one file": {"cert": KEY + CHAIN, "key": None},
    "intermediate as the authority": {"ca": pem(ISSUING), "cert": pem(NODE)},
    "traditional key": {"key": NODE.key_bytes(form=TRADITIONAL)},
    "PowerShell": each_file(lambda text: text.decode().replace("\n", "\r\n").encode("utf-16")),
    "marks inside": {"cert": b"".join(b"\xef\xbb\xbf" + pem(each) for each in (NODE, ISSUING))},
    "text before": each_file(lambda text: b"Bag Attributes\n  friendlyName: M\xfcller\n" + text),
    "indented": each_file(lambda text: textwrap.indent(text.decode(), "    ").encode()),
    "echo without quotes": each_file(lambda text: b" ".join(text.split())),
    "Base64": each_file(base64.b64encode),
    "JSON": each_file(lambda text: json.dumps({"data": text.decode()}).encode()),
    "DER": {"ca": ROOT.certificate.public_bytes(DER), "key": NODE.key_bytes(DER)},
    "PKCS#7": {
        "ca": pkcs7.serialize_certificates([ROOT.certificate], DER),
        "cert": pkcs7.serialize_certificates([ISSUING.certificate, NODE.certificate], PEM),
    },
    "PKCS#12": {"cert": in_pkcs12(PLAIN), "key": None},
}


@pytest.mark.long
@pytest.mark.parametrize("form", FORMS)
def test_usual_forms(tmp_path, form):
    files = save(tmp_path, **FORMS[form])
    _, server = shake_hands(client_context(**files), node_with(**files).contexts.from_clients)
    assert server.certificate().addresses == (HOST,)


@pytest.mark.long
def test_authority_in_a_chain_file_is_not_trusted(tmp_path):
    stray = make("Stray", None, AUTHORITY)
    files = save(tmp_path, cert=CHAIN + pem(stray), key=KEY + pem(stray))
    contexts, client = node_with(**files).contexts, client_context(**files)
    other = save(tmp_path, ca=pem(ROOT, stray), **issued(stray, FOR_HOST, chain=[stray]))
    foreign = node_with(**other).contexts
    for connecting, accepting in (
        (foreign.to_peers, contexts.from_peers),
        (foreign.as_client, contexts.from_clients),
        (contexts.to_peers, foreign.from_peers),
        (client, foreign.from_clients),
    ):
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(connecting, accepting)


@pytest.mark.long
def test_redis_py_checks_as_nodes_do(tmp_path):
    """Its own default is strict."""
    if int(redis.__version__.partition(".")[0]) < 7:
        pytest.skip("redis-py has no options for these checks")
    files = save(tmp_path, ca=pem(ISSUING))
    options = quorate.asyncio.Redis(host=HOST, ssl=True).connection_pool.connection_kwargs
    flags = {name: value for name, value in options.items() if name.endswith("verify_flags")}
    link = redis.asyncio.SSLConnection(ssl_ca_certs=str(files["ca"]), **flags)
    shake_hands(link.ssl_context.get(), node_with(**files).contexts.from_browsers)


def test_pipes():
    files = {}
    for name, content in GOOD.items():
        reading, writing = os.pipe()
        os.write(writing, content)
        os.close(writing)
        files[name] = f"/dev/fd/{reading}"
    shake_hands(client_context(**files), node_with(**files).contexts.from_clients)
    for path in files.values():
        os.close(int(path.removeprefix("/dev/fd/")))


def test_folder_of_a_kubernetes_secret(tmp_path):
    save(tmp_path, **{"ca.crt": pem(ROOT), "tls.crt": CHAIN, "tls.key": KEY})
    client = client_context(*tls_files(tmp_path, None, None, None))
    shake_hands(client, node_with(directory=tmp_path).contexts.from_clients)


def test_missing_file_lists_the_others(tmp_path):
    save(tmp_path, **{"fullchain.pem": CHAIN, "privkey.pem": KEY})
    with pytest.raises(
        CertificateError, match=r"Its directory contains fullchain\.pem, privkey\.pem$"
    ):
        node_with(directory=tmp_path)


REQUEST = x509.CertificateSigningRequestBuilder(NODE[0].subject).sign(NODE.key, hashes.SHA256())


@pytest.mark.long
@pytest.mark.parametrize(
    ("contents", "message"),
    [
        ({"cert": KEY, "key": CHAIN}, "it holds a private key. The two files are swapped"),
        ({"cert": REQUEST.public_bytes(PEM)}, "a request for a certificate"),
        ({"cert": CHAIN[:-100]}, "cut off: the CERTIFICATE that begins in line .* no END"),
        ({"cert": in_pkcs12(LOCKED)}, "PKCS#12 with a password.*`openssl pkcs12 -in "),
        ({"key": None}, "holds no private key: it holds a certificate. Name the file"),
        ({"key": KEY.replace(b"\n", b"\n?", 1)}, "line 1 is not valid Base64"),
        ({"key": ROOT.key_bytes()}, "is not the key of"),
        ({"key": NODE.key_bytes(DER, encryption=LOCKED)}, "has a pass phrase"),
        ({"key": NODE.key_bytes(form=TRADITIONAL, encryption=LOCKED)}, "has a pass phrase"),
        ({"ca": b"\n"}, "it is empty"),
        ({"ca": b"<html><body>404"}, "neither PEM, DER nor PKCS#12"),
        ({"ca": b"\xfe\xed\xfe\xed\0\0\0\2"}, "a Java keystore"),
        ({"ca": b"#" + pem(ROOT)}, "holds no certificate"),
        ({"ca": b"REVOKED " + pem(ROOT)}, "holds no certificate"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
@pytest.mark.parametrize("load", [node_with, client_context])
def test_wrong_files(tmp_path, load, contents, message):
    with pytest.raises(CertificateError, match=message):
        load(**save(tmp_path, **contents))


@pytest.mark.parametrize("content", [KEY, KEY.replace(b"\n", b" "), base64.b64encode(KEY)], ids=len)
def test_key_in_place_of_its_path_is_not_shown(tmp_path, content):
    with pytest.raises(CertificateError, match="not its content") as raised:
        client_context(**save(tmp_path) | {"key": content.decode()})
    assert content[40:60].decode() not in str(raised.value)


def issued(signer, *extensions, chain=(), **options):
    own = make("node", signer, *extensions, **options)
    return {"cert": pem(own, *chain), "key": own.key_bytes()}


ENDED, UNFIT = make("Ended", ROOT, AUTHORITY, days=(-9, -1)), make("Unfit", ROOT)
AS_NAME = x509.SubjectAlternativeName([x509.DNSName(HOST)])


@pytest.mark.long
@pytest.mark.parametrize(
    ("contents", "message"),
    [
        (issued(ENDED, chain=[ENDED]), r"intermediate authority CN=Ended in \S+cert expired 2"),
        (issued(ROOT, days=(1, 9)), "it is valid only from .*clock"),
        (issued(ISSUING), r"an authority, CN=Issuing, and \S+ holds CN=Root\. Append"),
        ({"key": ISSUING.key_bytes()}, "that of an authority above it, CN=Issuing"),
        (issued(None), "it is self-signed"),
        (issued(UNFIT, chain=[UNFIT]), "CN=Unfit .* may not sign certificates"),
        ({"ca": pem(make("Root", None, AUTHORITY))}, "named CN=Root, but one with another key"),
        ({"ca": pem(UNFIT), "cert": CHAIN + pem(ROOT)}, "its root is CN=Root.*add the root"),
        (issued(ROOT, FOR_HOST, SERVER_ONLY), "usage clientAuth.* --tls-public-cert"),
        (issued(ROOT, AS_NAME), "IP address as a DNS name"),
        (issued(ROOT), "not the common name"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_node_names_the_mistake_in_its_chain(tmp_path, contents, message):
    with pytest.raises(CertificateError, match=message):
        node_with(**save(tmp_path, **contents))


@pytest.mark.long
@pytest.mark.parametrize(
    ("contents", "at_node", "at_client"),
    [
        (issued(ISSUING), "intermediate authorities in its file", "add the intermediate"),
        (
            issued(ROOT, SERVER_ONLY),
            "a client's has to allow clientAuth",
            "has to allow clientAuth",
        ),
        (issued(ROOT, days=(-9, -1)), "renew it", "renew it"),
    ],
    ids=["no chain", "purpose", "expired"],
)
def test_both_ends_say_what_to_do(tmp_path, contents, at_node, at_client):
    server = TlsSession(node_with(**save(tmp_path)).contexts.from_clients)
    client = TlsSession(client_context(**save(tmp_path, **contents)), HOST)
    client.shake_hands(b"")
    server.shake_hands(client.take_output())
    client.shake_hands(server.take_output())
    with pytest.raises(ssl.SSLError) as refused:
        server.shake_hands(client.take_output())
    with pytest.raises(ssl.SSLError) as alerted:
        client.decrypt(server.take_output())
    assert at_node in describe_failure(refused.value)
    assert at_client in tls_problem(alerted.value)
