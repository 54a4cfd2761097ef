"""Certificates as other authorities than `quorate cert` issue them: with few extensions."""

import ipaddress
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from quorate.runtime.tls.session import TlsSession

PEM, DER = serialization.Encoding.PEM, serialization.Encoding.DER
HOST = "127.0.0.1"
AUTHORITY = x509.BasicConstraints(ca=True, path_length=None)
FOR_HOST = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(HOST))])
SERVER_ONLY = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
PLAIN = serialization.NoEncryption()


class Pair(NamedTuple):
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    def key_bytes(self, encoding=PEM, form=serialization.PrivateFormat.PKCS8, encryption=PLAIN):
        return self.key.private_bytes(encoding, form, encryption)


def make(name, signer=None, *extensions, days=(-1, 900), key=None):
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    issuer, issuer_key = (subject, key) if signer is None else (signer[0].subject, signer.key)
    now = datetime.now(UTC).replace(tzinfo=None)
    first, last = (now + timedelta(days=each) for each in days)
    serial = x509.random_serial_number()
    draft = x509.CertificateBuilder(issuer, subject, key.public_key(), serial, first, last)
    for extension in extensions:
        draft = draft.add_extension(extension, critical=False)
    return Pair(draft.sign(issuer_key, hashes.SHA256()), key)


def pem(*pairs):
    return b"".join(pair.certificate.public_bytes(PEM) for pair in pairs)


def shake_hands(connecting, accepting):
    """Returns both ends of a connection to `HOST`."""
    client, server = TlsSession(connecting, HOST), TlsSession(accepting)
    while not (client.is_established and server.is_established):
        client.shake_hands(server.take_output())
        server.shake_hands(client.take_output())
    return client, server


ROOT = make("Root", None, AUTHORITY)
ISSUING = make("Issuing", ROOT, AUTHORITY)
NODE = make("node", ISSUING, FOR_HOST)
