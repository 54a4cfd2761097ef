"""Parses a node's certificates and revocation lists, and follows the signatures between them."""

import warnings
from collections.abc import Iterable, Sequence
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from quorate.runtime.tls.pem import Block
from quorate.runtime.tls_settings import CertificateError

DAMAGE = (ValueError, TypeError, KeyError, x509.InvalidVersion)
"""What `cryptography` raises for a damaged file. It parses a name only when that is used."""

# Some old roots in the usual bundles have the serial number 0, which an operator cannot change.
warnings.filterwarnings("ignore", "Parsed a .*serial number", module=__name__)


def parse_certificates(path: Path, blocks: Iterable[Block]) -> list[x509.Certificate]:
    """Parses the certificates of a file; raises `CertificateError` if one is damaged."""
    try:
        certificates = [x509.load_der_x509_certificate(_without_trust(each)) for each in blocks]
        for held in certificates:  # shows damage in the parts that are parsed at their first use
            _ = held.subject.rfc4514_string(), held.issuer.rfc4514_string()
            _ = held.not_valid_before_utc, held.not_valid_after_utc
    except DAMAGE as error:
        raise CertificateError(f"{path} has a damaged certificate: copy the file again") from error
    return certificates


def _without_trust(block: Block) -> bytes:
    """Leaves out the settings that `openssl x509 -trustout` appends to a certificate."""
    if block.label != "TRUSTED CERTIFICATE":
        return block.der
    header = 2 + int.from_bytes(block.der[1:2]) % 0x80  # the long form of a length, X.690 §8.1.3.5
    return block.der[: header + int.from_bytes(block.der[2:header])]


def parse_revocations(path: Path, blocks: Iterable[Block]) -> list[x509.CertificateRevocationList]:
    """Parses the lists of a file; raises `CertificateError` if one is damaged."""
    try:
        lists = [x509.load_der_x509_crl(each.der) for each in blocks]
        for held in lists:
            _ = held.issuer.rfc4514_string(), held.last_update_utc, held.next_update_utc
            _ = [entry.serial_number for entry in held]
    except DAMAGE as error:
        raise CertificateError(
            f"{path} has to hold lists of revocations of version 2, and one is older or damaged. "
            "`openssl ca` writes version 2 if its configuration has `crlnumber`"
        ) from error
    return lists


def chain_of(
    presented: Sequence[x509.Certificate], trusted: Sequence[x509.Certificate]
) -> list[x509.Certificate]:
    """Returns the certificates from `presented[0]` to the first trusted one, as OpenSSL would."""
    chain = [presented[0]]
    while chain[-1] not in trusted:
        issuers = [
            each for each in (*trusted, *presented) if each not in chain and _signs(each, chain[-1])
        ]
        if not issuers:
            break
        chain.append(max(issuers, key=lambda each: (each in trusted, each.not_valid_after_utc)))
    return chain


def _signs(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    if issuer.subject != certificate.issuer:
        return False
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature:
        return False
    except (ValueError, TypeError, UnsupportedAlgorithm):  # OpenSSL knows more algorithms
        pass
    return True
