"""Finds the mistake in a node's own files, once OpenSSL has refused its certificate.

OpenSSL decides whether a certificate is good. It says "certificate has expired" for any certificate
of the chain, and "unable to get local issuer certificate" for four different mistakes. This
module only tells them apart.
"""

import ssl
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from quorate.runtime.tls.chains import DAMAGE, chain_of
from quorate.runtime.tls.failures import Distrust, advice_on_distrust

_MAX_NAMED_AUTHORITIES = 3
_SERVER = {"serverAuth": ExtendedKeyUsageOID.SERVER_AUTH}
_BOTH_ROLES = _SERVER | {"clientAuth": ExtendedKeyUsageOID.CLIENT_AUTH}

_Extension = TypeVar("_Extension", bound=x509.ExtensionType)


class Diagnosis:
    """Explains why a certificate of this node is refused.

    Args:
        cert: the file of `presented`.
        presented: the certificate, followed by the others of its file.
        ca: the file of `trusted`.
        trusted: the authorities that it was checked against.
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
            constraints = _extension(held, x509.BasicConstraints)
            is_old_root = held.version is x509.Version.v1 and held.subject == held.issuer
            if not is_old_root and (constraints is None or not constraints.ca):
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
            mistake += ", and that of a node has to allow both serverAuth and clientAuth"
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


def _extension(held: x509.Certificate, kind: type[_Extension]) -> _Extension | None:
    try:
        return held.extensions.get_extension_for_class(kind).value
    except (
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
        *DAMAGE,
    ):
        return None


def _text(name: x509.Name) -> str:
    return " ".join(name.rfc4514_string().split()) or "(without a name)"


def _time(time: datetime) -> str:
    return f"{time:%Y-%m-%d %H:%M} UTC"
