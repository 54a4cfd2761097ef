"""The certificate authority (CA) behind `quorate cert`. Its directory serves one cluster.

    ca.crt, ca.key              the CA
    node-ID.crt, node-ID.key    a node
    client.crt, client.key      a client
    admin-password              the administrator's initial password
    ca.crl                      the revoked certificates, once there are any
    issued/SERIAL.crt           a copy of each certificate, so it can be revoked after a renewal

Keys are ECDSA P-256, which every TLS library supports. Certificates have the extensions that RFC
5280 and the strict checks of Python require.
"""

import ipaddress
import os
import re
import secrets
import tempfile
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple, Self

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from quorate.runtime.files.ownership import ensure_directory, sync_directory
from quorate.runtime.files.system_errors import explained
from quorate.wire.peer_certificate import node_uri

AUTHORITY_DAYS = 3650
CERTIFICATE_DAYS = 365
_CLOCK_SKEW = timedelta(hours=1)
"""A new certificate is also valid on a machine whose clock is this far behind."""
_PEM = serialization.Encoding.PEM
_MAX_COMMON_NAME = 64
_REVOCATION_LIST = re.compile(rb"-----BEGIN X509 CRL-----.+?-----END X509 CRL-----", re.DOTALL)


class CertificateAuthorityError(Exception):
    """A certificate cannot be made; the text says what to do."""


class Issued(NamedTuple):
    """An issued certificate's files and expiry time."""

    cert: Path
    key: Path
    expires: datetime


class CertificateAuthority:
    """Signs certificates and writes them to the CA's directory.

    Every method can raise `CertificateAuthorityError`.

    `days` is counted from `now`, which defaults to the current time. A replacement certificate
    reuses the old key, so a running node never reads a mismatched pair.

    Args:
        directory: a directory set up by `create`.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ca = directory / "ca.crt"
        """The file of the authority's own certificate."""
        self._crl = directory / "ca.crl"
        trusted = _read(self.ca, x509.load_pem_x509_certificates)  # two during a CA rotation
        self._key = _read(directory / "ca.key", _parse_key)
        own = [each for each in trusted if each.public_key() == self._key.public_key()]
        if not own:
            raise CertificateAuthorityError(f"{directory / 'ca.key'} is not the key of {self.ca}")
        self._certificate = own[0]

    @classmethod
    def create(
        cls, directory: Path, *, days: float = AUTHORITY_DAYS, now: datetime | None = None
    ) -> Self:
        """Creates a new CA. Fails if the directory already contains one."""
        if any(os.path.lexists(directory / name) for name in ("ca.crt", "ca.key")):
            raise CertificateAuthorityError(
                f"{directory} has an authority, which is never overwritten: choose another "
                "directory"
            )
        key = ec.generate_private_key(ec.SECP256R1())
        identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        # The old and the new CA are both trusted during a rotation, so their names must differ.
        name = _name(f"authority {identifier.digest.hex()[:12]}")
        certificate = (
            _builder(name, key.public_key(), days, now)
            .issuer_name(name)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_key_usage(is_authority=True), critical=True)
            .sign(key, hashes.SHA256())
        )
        _write(directory / "ca.key", _encode_key(key), is_secret=True)
        _write(directory / "ca.crt", certificate.public_bytes(_PEM))
        return cls(directory)

    def issue_node(
        self,
        cluster: str,
        node: int,
        hosts: Iterable[str],
        *,
        days: float = CERTIFICATE_DAYS,
        now: datetime | None = None,
    ) -> Issued:
        """Issues a node certificate for the given host names and IP addresses."""
        uri = node_uri(cluster, node)
        return self.issue(f"node-{node}", hosts=hosts, uris=[uri], days=days, now=now)

    def issue(
        self,
        name: str,
        *,
        hosts: Iterable[str] = (),
        uris: Iterable[str] = (),
        days: float = CERTIFICATE_DAYS,
        now: datetime | None = None,
    ) -> Issued:
        """Issues NAME.crt. Without hosts and URIs, it is a client certificate and names no node."""
        names = [*map(x509.UniformResourceIdentifier, uris), *dict.fromkeys(map(_host, hosts))]
        key = self.directory / f"{name}.key"
        if not key.exists():
            _write(key, _encode_key(ec.generate_private_key(ec.SECP256R1())), is_secret=True)
        return self._sign(name, _read(key, _parse_key).public_key(), names, days, now)

    def renew(self, name: str, *, days: float = CERTIFICATE_DAYS) -> Issued:
        """Replaces NAME.crt by a certificate with the same content and a new validity."""
        certificate = self._read_issued(self.directory / f"{name}.crt")
        names = [
            alternative
            for extension in certificate.extensions
            if isinstance(extension.value, x509.SubjectAlternativeName)
            for alternative in extension.value
        ]
        key = certificate.public_key()  # the private key may have been moved to its machine
        assert isinstance(key, ec.EllipticCurvePublicKey), "this authority has made it"
        return self._sign(name, key, names, days, None)

    def revoke(self, name: str) -> Path:
        """Revokes every certificate issued under this name, and returns the CRL's path.

        Also deletes NAME.crt and NAME.key, so the next certificate with this name gets a new key.
        """
        serials = [each.serial_number for each in self._copies() if each.subject == _name(name)]
        if not serials:
            raise CertificateAuthorityError(
                f"the authority in {self.directory} has made no {name}.crt"
            )
        now = datetime.now(UTC) - _CLOCK_SKEW
        revoked = dict.fromkeys(serials, now) | self._revoked()
        builder = (
            x509.CertificateRevocationListBuilder()
            .issuer_name(self._certificate.subject)
            .last_update(now)
            # After this time, OpenSSL rejects all of the CA's certificates.
            .next_update(max(now, self._certificate.not_valid_after_utc))
            .add_extension(self._identifier(), critical=False)
            .add_extension(x509.CRLNumber(len(revoked)), critical=False)
        )
        for serial, date in revoked.items():
            entry = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(date)
            builder = builder.add_revoked_certificate(entry.build())
        lists = [each for each in self._lists() if each.issuer != self._certificate.subject]
        lists.append(builder.sign(self._key, hashes.SHA256()))
        _write(self._crl, b"".join(each.public_bytes(_PEM) for each in lists))
        for suffix in ("key", "crt"):
            (self.directory / f"{name}.{suffix}").unlink(missing_ok=True)
        return self._crl

    def names(self) -> list[str]:
        """Lists the node and client certificates in the directory."""
        return sorted(path.stem for path in self.directory.glob("*.crt") if path != self.ca)

    def ensure_admin_password(self) -> Path:
        """Returns the path of the administrator's password file, creating it if necessary."""
        path = self.directory / "admin-password"
        if not path.exists():
            _write(path, f"{secrets.token_hex(32)}\n".encode(), is_secret=True)
        return path

    def _copies(self) -> list[x509.Certificate]:
        paths = (self.directory / "issued").glob("*.crt")
        return [_read(path, x509.load_pem_x509_certificate) for path in paths]

    def _lists(self) -> list[x509.CertificateRevocationList]:
        return _read(self._crl, _parse_revocation_lists) if self._crl.exists() else []

    def _revoked(self) -> dict[int, datetime]:
        """Returns the serial numbers that this authority has revoked, and when."""
        own = [each for each in self._lists() if each.issuer == self._certificate.subject]
        return {entry.serial_number: entry.revocation_date_utc for each in own for entry in each}

    def _read_issued(self, path: Path) -> x509.Certificate:
        certificate = _read(path, x509.load_pem_x509_certificate)
        try:
            certificate.verify_directly_issued_by(self._certificate)
        except ValueError, TypeError, InvalidSignature:
            raise CertificateAuthorityError(
                f"{path} was signed by another authority than {self.ca}"
            ) from None
        return certificate

    def _sign(
        self,
        name: str,
        key: ec.EllipticCurvePublicKey,
        names: list[x509.GeneralName],
        days: float,
        now: datetime | None,
    ) -> Issued:
        if name.lower() == "ca":
            raise CertificateAuthorityError(
                "`ca` is the authority itself, which is never overwritten"
            )
        path, key_path = self.directory / f"{name}.crt", self.directory / f"{name}.key"
        revoked = self._revoked()
        if any(
            each.serial_number in revoked and each.public_key() == key for each in self._copies()
        ):
            raise CertificateAuthorityError(
                f"the key of {name} was revoked: delete {path} and {key_path}, and issue new ones"
            )
        builder = (
            _builder(_name(name), key, days, now)
            .issuer_name(self._certificate.subject)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(is_authority=False), critical=True)
            .add_extension(self._identifier(), critical=False)
        )
        purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if names:
            purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        certificate = builder.sign(self._key, hashes.SHA256())
        for place in (self.directory / "issued" / f"{certificate.serial_number:x}.crt", path):
            _write(place, certificate.public_bytes(_PEM))
        expires = min(certificate.not_valid_after_utc, self._certificate.not_valid_after_utc)
        return Issued(path, key_path, expires)

    def _identifier(self) -> x509.AuthorityKeyIdentifier:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())


def _parse_revocation_lists(content: bytes) -> list[x509.CertificateRevocationList]:
    """Parses all CRLs in PEM data. Raises `ValueError` if there are none or one is damaged."""
    blocks = _REVOCATION_LIST.findall(content)
    if not blocks:
        raise ValueError("no list of revocations")
    return [x509.load_pem_x509_crl(block) for block in blocks]


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePublicKey, days: float, now: datetime | None
) -> x509.CertificateBuilder:
    now = now or datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _name(text: str) -> x509.Name:
    """Returns a subject. It contains a space, so that no library mistakes it for a host name."""
    common_name = f"Quorate {text}"[:_MAX_COMMON_NAME]
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host.partition("%")[0]))
    except ValueError:
        return x509.DNSName(host.rstrip(".").lower().encode("idna").decode())


def _key_usage(*, is_authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _encode_key(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def _parse_key(content: bytes) -> ec.EllipticCurvePrivateKey:
    key = serialization.load_pem_private_key(content, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise TypeError("a key of another kind")
    return key


def _read[Parsed](path: Path, parse: Callable[[bytes], Parsed]) -> Parsed:
    try:
        return parse(path.read_bytes())
    except OSError as error:
        raise CertificateAuthorityError(f"cannot read {path}: {explained(error)}") from None
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise CertificateAuthorityError(
            f"{path} is damaged, or `quorate cert` has not made it"
        ) from None


def _write(path: Path, content: bytes, *, is_secret: bool = False) -> None:
    """Writes a file atomically and durably. A secret is private, and is never overwritten."""
    try:
        ensure_directory(path.parent)
        descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=".")  # with mode 0600
        draft = Path(name)
        try:
            with os.fdopen(descriptor, "wb") as file:
                file.write(content)
                file.flush()
                os.fsync(descriptor)
            if is_secret:
                path.hardlink_to(draft)  # unlike a rename, this never replaces a file
            else:
                draft.chmod(0o644)
                draft.replace(path)
        finally:
            draft.unlink(missing_ok=True)
        sync_directory(path.parent)
    except OSError as error:
        raise CertificateAuthorityError(f"cannot write {path}: {explained(error)}") from None
