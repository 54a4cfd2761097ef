"""Parses the binary formats DER, PKCS#7 and PKCS#12, which Windows, Java and some CAs produce."""

import contextlib
import re
import shlex
import warnings
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import pkcs7, pkcs12

from quorate.runtime.tls_settings import CertificateError

_Objects = list[tuple[str, bytes]]
"""The PEM label and the DER bytes of each object."""

_DER = serialization.Encoding.DER
_PKCS12 = re.compile(rb"\x30[\x80-\x84].{0,4}\x02\x01\x03\x30", re.DOTALL)
"""A sequence that begins with the version 3 (RFC 7292 §4)."""

# `cryptography` warns of BER, which Windows and Java write, and of old roots.
warnings.filterwarnings("ignore", module=__name__)


def unpack(path: Path, content: bytes) -> _Objects:
    """Returns the objects in a file; none if its format is unknown.

    Raises:
        CertificateError: it is PKCS#12, and cannot be opened.
    """
    if _PKCS12.match(content):
        return _from_pkcs12(path, content)
    for parse in (_certificate, _key, _revocation_list, _from_pkcs7):
        with contextlib.suppress(ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
            return parse(content)
    return []


def _certificate(content: bytes) -> _Objects:
    x509.load_der_x509_certificate(content)
    return [("CERTIFICATE", content)]


def _key(content: bytes) -> _Objects:
    try:
        return [_encode_key(serialization.load_der_private_key(content, password=None))]
    except TypeError:  # it needs a password
        return [("ENCRYPTED PRIVATE KEY", content)]


def _revocation_list(content: bytes) -> _Objects:
    x509.load_der_x509_crl(content)
    return [("X509 CRL", content)]


def _from_pkcs7(content: bytes) -> _Objects:
    certificates = pkcs7.load_der_pkcs7_certificates(content)
    return [("CERTIFICATE", each.public_bytes(_DER)) for each in certificates]


def _from_pkcs12(path: Path, content: bytes) -> _Objects:
    try:
        key, own, others = pkcs12.load_key_and_certificates(content, password=None)
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        raise CertificateError(
            f"{path} is PKCS#12 with a password, or damaged: convert it with `openssl pkcs12 -in "
            f"{shlex.quote(str(path))} -nodes -out FILE`, and for an old file add -legacy"
        ) from None
    objects = [("CERTIFICATE", each.public_bytes(_DER)) for each in (own, *others) if each]
    return objects if key is None else [*objects, _encode_key(key)]


def _encode_key(key: PrivateKeyTypes) -> tuple[str, bytes]:
    plain = serialization.NoEncryption()
    return "PRIVATE KEY", key.private_bytes(_DER, serialization.PrivateFormat.PKCS8, plain)
