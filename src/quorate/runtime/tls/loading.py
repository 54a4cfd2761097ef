"""Puts the files for TLS into a context, in the same way for nodes and clients.

Everything here raises `CertificateError`, with the file and what is wrong with it.
"""

import contextlib
import os
import shlex
import ssl
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, Self

from quorate.runtime.tls.pem import ENCRYPTED_KEY, Block, PemFile
from quorate.runtime.tls_settings import CertificateError

REQUIRED_CHECKS = ssl.VERIFY_X509_PARTIAL_CHAIN
"""An intermediate authority can be trusted without trusting its root."""
OMITTED_CHECKS = ssl.VERIFY_X509_STRICT
"""The default from Python 3.13 on. It refuses many authorities that were made with `openssl`."""

_OTHER_KEY = {"KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"}
_TOO_WEAK = {
    "EE_KEY_TOO_SMALL": "its key is too short. Make a new one: RSA with 2048 bits, or EC",
    "CA_KEY_TOO_SMALL": "the key of an authority in it is too short. RSA needs 2048 bits",
    "CA_MD_TOO_WEAK": "it is signed with SHA-1 or MD5. Have it signed with SHA-256",
}


class Trust(NamedTuple):
    """The authorities that one side trusts, and their lists of revocations.

    Attributes:
        authorities: None for those of the system.
        revocations: None if revocations are not checked.
    """

    authorities: PemFile | None
    revocations: PemFile | None

    @classmethod
    def read(cls, ca: Path | None, crl: Path | None) -> Self:
        authorities, revocations = (None if p is None else PemFile.read(p) for p in (ca, crl))
        if authorities is not None and not authorities.certificates:
            raise CertificateError(
                f"{ca} has to hold certificates of authorities, and holds no certificate: "
                f"{authorities.describe()}"
            )
        if revocations is not None and not revocations.revocation_lists:
            raise CertificateError(
                f"{crl} has to hold lists of revocations, but {revocations.describe()}"
            )
        return cls(authorities, revocations)

    def load_into(self, context: ssl.SSLContext) -> None:
        """Makes the context check the other side's certificate, alike on every Python."""
        context.verify_flags = context.verify_flags & ~OMITTED_CHECKS | REQUIRED_CHECKS
        if (file := self.authorities) is None:
            context.load_default_certs()
        else:
            _trust(context, file.path, file.certificates + file.revocation_lists)
        if (file := self.revocations) is not None:
            _trust(context, file.path, file.revocation_lists)
            context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF


def _trust(context: ssl.SSLContext, path: Path, blocks: Iterable[Block]) -> None:
    try:
        with _as_file(blocks) as file:
            context.load_verify_locations(file)
    except ssl.SSLError:
        raise CertificateError(f"{path} is damaged: copy the file again") from None


class KeyPair(NamedTuple):
    """A private key with its certificate.

    Attributes:
        path: the file of the certificates.
        chain: the certificate of the key, followed by the others of that file.
        key: the private key.
    """

    path: Path
    chain: Sequence[Block]
    key: Block

    @classmethod
    def read(cls, cert: Path, key: Path | None) -> Self:
        """Reads the files, and finds the key's certificate. Without `key`, `cert` holds both."""
        cert_file = PemFile.read(cert)
        key_file = cert_file if key is None or key == cert else PemFile.read(key)
        certificates = cert_file.certificates
        if not certificates:
            swapped = ". The two files are swapped" if key_file.certificates else ""
            raise CertificateError(
                f"{cert} has to hold certificates, but {cert_file.describe()}{swapped}"
            )
        private = _key_in(key_file, is_alone=key is None)
        for own in certificates:
            pair = cls(cert, [own, *(each for each in certificates if each != own)], private)
            if pair._fits(key_file.path):
                return pair
        raise CertificateError(
            f"{key_file.path} is not the key of the certificate {cert}: use the key that the "
            "certificate was requested with. After a renewal, replace both files"
        )

    def load_into(self, context: ssl.SSLContext) -> None:
        """Makes the context present the certificates."""
        with _as_file([*self.chain, self.key]) as file:
            context.load_cert_chain(file)

    def _fits(self, key_path: Path) -> bool:
        """Asks OpenSSL, which knows more kinds of keys than `cryptography`."""
        try:
            self.load_into(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        except ssl.SSLError as error:
            if error.reason in _OTHER_KEY:
                return False
            cause = _TOO_WEAK.get(error.reason, "one of them is damaged. Copy the files again")
            raise CertificateError(
                f"cannot use {self.path} with the key {key_path}: {cause}"
            ) from None
        return True


def _key_in(file: PemFile, *, is_alone: bool) -> Block:
    if not file.keys:
        advice = ". Name the file of its private key too" if is_alone else ""
        raise CertificateError(f"{file.path} holds no private key: {file.describe()}{advice}")
    if file.keys[0].label == ENCRYPTED_KEY:  # OpenSSL would ask at the terminal
        raise CertificateError(
            f"{file.path} has a pass phrase: remove it with `openssl pkey -in "
            f"{shlex.quote(str(file.path))} -out FILE`"
        )
    return file.keys[0]


@contextlib.contextmanager
def _as_file(blocks: Iterable[Block]) -> Iterator[str]:
    """Yields the path of a file with these blocks: `ssl` takes keys and lists only from files.

    On Linux the file is in memory, so no key reaches a disk and no folder has to be writable.
    """
    with contextlib.ExitStack() as stack:
        try:
            if hasattr(os, "memfd_create") and Path("/proc/self/fd").exists():
                descriptor = os.memfd_create("tls")
                stack.callback(os.close, descriptor)
                path = Path(f"/proc/self/fd/{descriptor}")
            else:
                path = Path(stack.enter_context(tempfile.TemporaryDirectory()), "tls.pem")
            path.write_bytes(b"".join(block.encode() for block in blocks))
            yield str(path)
        except ssl.SSLError:
            raise
        except OSError as error:  # such as too many open files
            raise CertificateError(f"cannot load the files for TLS: {error.strerror}") from None
