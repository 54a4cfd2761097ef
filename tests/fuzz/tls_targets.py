"""Targets for TLS: the bytes of a connection, the files of a node, and names in certificates.

Keys and handshakes are random, so an input decides where the damage is, not which bytes result.
"""

import atexit
import base64
import contextlib
import shutil
import ssl
import tempfile
import warnings
from functools import cache
from pathlib import Path

from tests.fuzz.choices import Choices

from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.runtime.tls.contexts import TlsContexts, load_contexts
from quorate.runtime.tls.failures import describe_failure
from quorate.runtime.tls.session import RECORD_BYTES, TlsSession
from quorate.runtime.tls_settings import CertificateError, TlsFiles, TlsSettings
from quorate.wire.peer_certificate import Certificate, node_uri, why_unproven

NAMES = (
    b"quorate://c/2 db1.example.com 10.0.0.1 db1.example.com",
    b"spiffe://c/1 *.example.com ::1 B\xc3\xbccher.example.com.",
    b"QUORATE://c/1 db1 fe80::1 fe80::1%eth0",
)
_FLIGHTS = 6


@cache
def _files() -> TlsFiles:
    """Returns all files of node 1. They last as long as the process."""
    folder = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    authority = CertificateAuthority.create(folder)
    authority.issue_node("c", 1, ["db1"])
    authority.issue("client")
    authority.revoke("client")
    return TlsSettings(directory=folder).find_files(1)


@cache
def _contexts() -> TlsContexts:
    return load_contexts(_files(), authenticates_clients=False)


def tls_connection(data: bytes) -> None:
    """Damage at any point raises `SSLError` at most, and no side reads what was not sent."""
    choices, contexts = Choices(data), _contexts()
    ends = [TlsSession(contexts.to_peers), TlsSession(contexts.from_peers)]
    sent, received, damaged = [b"", b""], [b"", b""], choices.below(_FLIGHTS)
    flight, failure = b"", ""
    for turn in range(_FLIGHTS + 1):
        side, end = turn % 2, ends[turn % 2]
        try:
            if end.is_established:
                received[side] += end.decrypt(flight)
            elif end.shake_hands(flight):
                received[side] += end.decrypt(b"")
        except ssl.SSLError as error:
            failure = describe_failure(error)
            break
        assert sent[1 - side].startswith(received[side])
        flight = end.take_output()
        if end.is_established:
            assert end.certificate() == contexts.own
            text = bytes([turn]) * choices.pick((1, 100, RECORD_BYTES + 1))
            sent[side] += text
            flight += end.encrypt(text)
        if turn == damaged:
            flight = choices.edited(flight)
    assert failure.isprintable()


def tls_files(data: bytes) -> None:
    """A node refuses a damaged file with a `CertificateError`, or it can use the file."""
    choices, files = Choices(data), _files()
    kind = choices.pick(("ca", "cert", "key", "crl"))
    content = getattr(files, kind).read_bytes()
    if choices.below(4):  # inside of the PEM format
        first, *lines, last = content.splitlines(keepends=True)
        content = (
            first + base64.encodebytes(choices.edited(base64.b64decode(b"".join(lines)))) + last
        )
    else:
        content = choices.edited(content)
    path = files.ca.with_name("damaged")
    path.write_bytes(content)
    with contextlib.suppress(CertificateError), warnings.catch_warnings(action="ignore"):
        contexts = load_contexts(files._replace(**{kind: path}), authenticates_clients=False)
        assert contexts.own == _contexts().own


def certificate_names(data: bytes) -> None:
    """The URI of another node never proves this one, and a refusal is one line."""
    uri, name, address, host, *_ = [*data.decode(errors="replace").split(" "), "", "", ""]
    certificate = Certificate(uris=(uri,), names=(name,), addresses=(address,))
    reason = why_unproven(certificate, "c", 1, [host])
    if uri.lower().startswith("quorate://"):
        assert (reason is None) == (uri == node_uri("c", 1))
    assert (why_unproven(certificate, "c", 1, ["db2"]) or "").isprintable()
