"""Builds a node's certificate chain, reports its expiry times, and explains a rejection.

OpenSSL alone decides whether a new connection's certificate is valid, but its messages are vague.
It reports "certificate has expired" for any certificate in the chain, and "unable to get local
issuer certificate" for four different mistakes. `Diagnosis` works out which case applies.

OpenSSL cannot verify an open connection again, so `CurrentTrust` does that after a reload.
"""

import ssl
import warnings
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from itertools import pairwise
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID
from msgspec.structs import replace

from quorate.protocol.status import EXPIRY_WARNING_MS, CertificateStatus
from quorate.runtime.tls.failures import Distrust, advice_on_distrust
from quorate.runtime.tls.loading import Block, Trust
from quorate.runtime.tls_settings import CertificateError, TlsFiles
from quorate.wire.peer_certificate import Certificate, Serial

_DAMAGE = (ValueError, TypeError, KeyError, x509.InvalidVersion)
"""The errors that `cryptography` raises for a damaged file. It parses names lazily."""

# Some old roots in the usual bundles have the serial number 0, which an operator cannot change.
warnings.filterwarnings("ignore", "Parsed a .*serial number", module=__name__)

_LAST_SHARE = 5
"""Warn in the last fifth of the lifetime. Renewal agents act when a third or a quarter is left."""
_LONGEST_AUTOMATIC = timedelta(days=3)
"""A `quorate cert` certificate with a longer lifetime is assumed to be renewed manually."""
_OWN_AUTHORITY = "CN=Quorate authority "
_MILLISECOND = timedelta(milliseconds=1)

_MAX_NAMED_AUTHORITIES = 3
_SERVER = {"serverAuth": ExtendedKeyUsageOID.SERVER_AUTH}
_BOTH_ROLES = _SERVER | {"clientAuth": ExtendedKeyUsageOID.CLIENT_AUTH}


def parse_certificates(path: Path, blocks: Iterable[Block]) -> list[x509.Certificate]:
    """Parses the certificates of a file; raises `CertificateError` if one is damaged."""
    try:
        certificates = [x509.load_der_x509_certificate(_without_trust(each)) for each in blocks]
        for held in certificates:  # force the lazily parsed fields, to detect damage now
            _ = held.subject.rfc4514_string(), held.issuer.rfc4514_string()
            _ = held.not_valid_before_utc, held.not_valid_after_utc
    except _DAMAGE as error:
        raise CertificateError(f"{path} has a damaged certificate: copy the file again") from error
    return certificates


def _without_trust(block: Block) -> bytes:
    """Leaves out the settings that `openssl x509 -trustout` appends to a certificate."""
    if block.label != "TRUSTED CERTIFICATE":
        return block.der
    header = 2 + int.from_bytes(block.der[1:2]) % 0x80  # the long form of a length, X.690 §8.1.3.5
    return block.der[: header + int.from_bytes(block.der[2:header])]


def parse_revocations(path: Path, blocks: Iterable[Block]) -> list[x509.CertificateRevocationList]:
    """Parses a file's revocation lists. Raises `CertificateError` if one is damaged."""
    try:
        lists = [x509.load_der_x509_crl(each.der) for each in blocks]
        for held in lists:
            _ = held.issuer.rfc4514_string(), held.last_update_utc, held.next_update_utc
            _ = [entry.serial_number for entry in held]
    except _DAMAGE as error:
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
    except ValueError, TypeError, UnsupportedAlgorithm:  # OpenSSL knows more algorithms
        pass
    return True


class CurrentTrust:
    """The trusted authorities and the revocation lists of one load of the files.

    Raises:
        CertificateError: a file is damaged.
    """

    def __init__(self, trust: Trust) -> None:
        ca, crl = trust
        self.authorities = [] if ca is None else parse_certificates(ca.path, ca.certificates)
        """Empty if the system's authorities are trusted."""
        self.revocations = [] if crl is None else parse_revocations(crl.path, crl.revocation_lists)
        self._encoded = {each.public_bytes(Encoding.DER) for each in self.authorities}
        self._is_signed = cache(partial(_leads_to, self.authorities))  # clients share certificates
        self._revoked: set[Serial] = set()
        for revocations in self.revocations:
            issuer = frozenset(str(part.value) for part in revocations.issuer)
            self._revoked.update(Serial(issuer, entry.serial_number) for entry in revocations)

    def why_withdrawn(self, certificate: Certificate) -> str:
        """Returns why a certificate that earlier files have verified is not trusted now, if so."""
        if certificate.serial in self._revoked:
            return "was revoked"
        is_kept = not self._encoded or certificate.authority in self._encoded
        return "" if is_kept or self._is_signed(certificate.chain) else "has lost its authority"


def _leads_to(authorities: Sequence[x509.Certificate], sent: tuple[bytes, ...]) -> bool:
    """Whether one of the authorities, perhaps a renewed one, vouches for a chain."""
    try:
        own, *others = map(x509.load_der_x509_certificate, sent)
        issuers = [each for each in others if _may_sign(each)]
        chain = chain_of([own, *issuers], authorities)
        for held, issuer in pairwise(chain):  # `chain_of` accepts what it cannot verify
            held.verify_directly_issued_by(issuer)
    except (UnsupportedAlgorithm, *_DAMAGE):
        return False
    return chain[-1] in authorities


def _may_sign(held: x509.Certificate) -> bool:
    constraints = _extension(held, x509.BasicConstraints)
    return constraints is not None and constraints.ca


# --------------------------------------------------------------------- expiry


def certificate_statuses(
    files: TlsFiles,
    presented: Sequence[x509.Certificate],
    trusted: Sequence[x509.Certificate],
    revocations: Sequence[x509.CertificateRevocationList],
    *,
    authenticates_clients: bool,
) -> Iterator[CertificateStatus]:
    """Describes the contents of `files.cert`, `files.ca` and `files.crl`, in this order.

    Expiry warnings normally cover only this node's chain, since other nodes monitor their own. With
    client authentication they cover everything, since any CA may have signed for a client.
    """
    for status in _describe(files, presented, trusted, revocations):
        is_watched = status.is_needed or authenticates_clients
        yield status if is_watched else replace(status, warning_ms=0)


def public_statuses(
    file: Path, presented: Sequence[x509.Certificate]
) -> Iterator[CertificateStatus]:
    """Describes the public certificate and its issuer. Clients may not need higher CAs."""
    for kind, held in zip(("public", "authority"), chain_of(presented, ()), strict=False):
        period = held.not_valid_before_utc, held.not_valid_after_utc
        yield _status(kind, held.subject, held.issuer, file, period, is_needed=True)


def _describe(
    files: TlsFiles,
    presented: Sequence[x509.Certificate],
    trusted: Sequence[x509.Certificate],
    revocations: Sequence[x509.CertificateRevocationList],
) -> Iterator[CertificateStatus]:
    chain = chain_of(presented, trusted)
    for file, certificates in ((files.cert, presented), (files.ca, trusted)):
        for position, held in enumerate(certificates):
            kind = "node" if certificates is presented and position == 0 else "authority"
            period = held.not_valid_before_utc, held.not_valid_after_utc
            yield _status(kind, held.subject, held.issuer, file, period, is_needed=held in chain)
    # OpenSSL checks revocation only for the leaf certificate, using its issuer's newest list.
    own = [each for each in revocations if each.issuer == presented[0].issuer]
    newest = max(own, key=lambda each: each.last_update_utc, default=None)
    for each in revocations:
        if files.crl is not None and each.next_update_utc is not None:
            period, name = (each.last_update_utc, each.next_update_utc), each.issuer
            yield _status("revocations", name, name, files.crl, period, is_needed=each is newest)


def _status(
    kind: str,
    name: x509.Name,
    issuer: x509.Name,
    file: Path,
    period: tuple[datetime, datetime],
    *,
    is_needed: bool,
) -> CertificateStatus:
    lifetime = period[1] - period[0]
    is_manual = issuer.rfc4514_string().startswith(_OWN_AUTHORITY) and lifetime > _LONGEST_AUTOMATIC
    warning_ms = EXPIRY_WARNING_MS if is_manual else lifetime // _LAST_SHARE // _MILLISECOND
    return CertificateStatus(
        kind,
        name.rfc4514_string(),
        str(file).encode(errors="replace").decode(),  # JSON needs valid UTF-8
        expires_ms=int(period[1].timestamp()) * 1000,
        warning_ms=min(warning_ms, EXPIRY_WARNING_MS),
        is_needed=is_needed,
    )


# --------------------------------------------------------------------- mistakes


class Diagnosis:
    """Explains why a certificate of this node is refused.

    Args:
        cert: the file of `presented`.
        presented: the certificate, followed by the others of its file.
        ca: the file of `trusted`.
        is_public: only clients see the certificate, so it needs no clientAuth.
    """

    def __init__(
        self,
        cert: Path,
        presented: Sequence[x509.Certificate],
        ca: Path,
        trusted: Sequence[x509.Certificate],
        *,
        is_public: bool,
    ) -> None:
        self._cert = cert
        self._ca, self._trusted = ca, trusted
        self._is_public = is_public
        self._chain = chain_of(presented, trusted)

    def explain(self, error: ssl.SSLCertVerificationError) -> str:
        """Returns the message: the file, OpenSSL's reason, the mistake, and what to do."""
        find_mistake = {
            Distrust.TIME: self._wrong_time,
            Distrust.UNKNOWN_AUTHORITY: self._missing_authority,
            Distrust.NO_AUTHORITY: self._false_authority,
            Distrust.PURPOSE: self._wrong_purpose,
        }.get(Distrust.of(error), str)
        mistake = find_mistake() or advice_on_distrust(error)
        return f"{self._cert} is not trusted ({error.verify_message}): {mistake}"

    def _wrong_time(self) -> str:
        now = datetime.now(UTC)
        for held in self._chain:
            if held.not_valid_after_utc <= now:
                is_own = held is self._chain[0]
                remedy = "renew it" if is_own else "replace it with its renewed certificate"
                return (
                    f"{self._name(held)} expired {_time(held.not_valid_after_utc)}: {remedy}, or "
                    "correct the clock"
                )
            if now < held.not_valid_before_utc:
                return (
                    f"{self._name(held)} is valid only from {_time(held.not_valid_before_utc)}: "
                    "correct the clock of this machine, or that of the authority"
                )
        return ""

    def _missing_authority(self) -> str:
        last, ca = self._chain[-1], self._ca
        issuer = _text(last.issuer)
        if last in self._trusted:
            return ""
        if any(each.subject == last.issuer for each in self._trusted):
            return (
                f"{ca} has an authority named {issuer}, but one with another key has signed "
                f"{_text(last.subject)}. If the authority was replaced, issue that again"
            )
        names = ", ".join(_text(each.subject) for each in self._trusted[:_MAX_NAMED_AUTHORITIES])
        holds = f"{ca} holds {names}{', ...' * (len(self._trusted) > _MAX_NAMED_AUTHORITIES)}"
        if last.subject != last.issuer:
            return (
                f"it needs the certificate of an authority, {issuer}, and {holds}. Append that "
                f"certificate to {self._cert} if it is an intermediate one, or else to {ca}"
            )
        if last is self._chain[0]:
            return f"it is self-signed, and {holds}: have it signed by an authority in that file"
        return f"its root is {issuer}, and {holds}: add the root to {ca}"

    def _false_authority(self) -> str:
        for held in self._chain[1:]:
            is_old_root = held.version is x509.Version.v1 and held.subject == held.issuer
            if not is_old_root and not _may_sign(held):
                return (
                    f"{self._name(held)} may not sign certificates: issue it again with "
                    "basicConstraints=critical,CA:TRUE"
                )
        return ""

    def _wrong_purpose(self) -> str:
        needed = _SERVER if self._is_public else _BOTH_ROLES
        for held in self._chain:
            allowed = _extension(held, x509.ExtendedKeyUsage)
            lacking = [name for name, oid in needed.items() if allowed and oid not in allowed]
            if not lacking:
                continue
            mistake = f"{self._name(held)} lacks the extended key usage {' and '.join(lacking)}"
            if self._is_public:
                return f"{mistake}: issue it again"
            mistake += ", and a node's certificate has to allow both serverAuth and clientAuth"
            if lacking == ["clientAuth"]:
                mistake += (
                    ". If its authority issues only serverAuth, give it as --tls-public-cert, and "
                    "make certificates for the links between nodes with `quorate cert`"
                )
            return mistake
        return ""

    def _name(self, held: x509.Certificate) -> str:
        if held is self._chain[0]:
            return "it"
        kind = "authority" if held.subject == held.issuer else "intermediate authority"
        file = self._ca if held in self._trusted else self._cert
        return f"the {kind} {_text(held.subject)} in {file}"


def _extension[Extension: x509.ExtensionType](
    held: x509.Certificate, kind: type[Extension]
) -> Extension | None:
    try:
        return held.extensions.get_extension_for_class(kind).value
    except (
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
        *_DAMAGE,
    ):
        return None


def _text(name: x509.Name) -> str:
    return " ".join(name.rfc4514_string().split()) or "(without a name)"


def _time(time: datetime) -> str:
    return f"{time:%Y-%m-%d %H:%M} UTC"
