"""Loads certificates, keys and revocation lists into the TLS context of a node or client.

OpenSSL reads only well-formed PEM (RFC 7468), and its errors do not say what is wrong. This module
therefore parses each file itself, whatever its format or encoding, and passes clean PEM blocks to
OpenSSL. `cryptography` is slow to import, so it is loaded only for binary files.

All failures raise `CertificateError`, which names the file and the problem.
"""

import base64
import binascii
import contextlib
import os
import re
import shlex
import ssl
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple, Self

from quorate.runtime.files.secret_files import SecretFileError, read_secret_file
from quorate.runtime.tls.session import OMITTED_CHECKS, REQUIRED_CHECKS
from quorate.runtime.tls_settings import CertificateError

_BOUNDARY = re.compile(rb"-----(BEGIN|END) ([A-Z0-9 ]+)-----")
_LINE_OF_BLOCKS = re.compile(rb'[\s\x80-\xff]*(?:-----|[{"])')  # maybe behind a byte-order mark
"""As in OpenSSL, other text before a block on its line comments it out. JSON is an exception."""
_SPACE = re.compile(rb"\s+|\\[nr]|\xc2?\xa0")  # also the line breaks of a JSON string
_ENCRYPTION_HEADER = b"Proc-Type: 4,ENCRYPTED"  # RFC 1421 §4.6.1.1
_DER_SEQUENCE = b"\x30"
_JAVA_KEY_STORES = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
_USUAL_SUFFIXES = {".crt", ".cer", ".key", ".pem", ".der", ".crl", ".p12", ".pfx", ".p7b"}
_MAX_NAMED_FILES = 12

_ENCRYPTED_KEY = "ENCRYPTED PRIVATE KEY"
_CERTIFICATES = ("CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE")
_KEYS = ("PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "DSA PRIVATE KEY", _ENCRYPTED_KEY)
_REVOCATION_LISTS = ("X509 CRL",)
_MEANINGS = {
    **dict.fromkeys(_CERTIFICATES, "a certificate"),
    **dict.fromkeys(_KEYS, "a private key"),
    **dict.fromkeys(_REVOCATION_LISTS, "a list of revocations"),
    **dict.fromkeys(("PUBLIC KEY", "RSA PUBLIC KEY"), "a public key"),
    **dict.fromkeys(
        ("CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST"),
        "a request for a certificate, which an authority has yet to sign",
    ),
    "OPENSSH PRIVATE KEY": "a key for SSH",
}

_OTHER_KEY = {"KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"}
_TOO_WEAK = {
    "EE_KEY_TOO_SMALL": "its key is too short. Make a new one: RSA with 2048 bits, or EC",
    "CA_KEY_TOO_SMALL": "the key of an authority in it is too short. RSA needs 2048 bits",
    "CA_MD_TOO_WEAK": "it is signed with SHA-1 or MD5. Have it signed with SHA-256",
}


# --------------------------------------------------------------------- parsing a file


class Block(NamedTuple):
    """One object in a file: its PEM label, such as `CERTIFICATE`, and its DER bytes."""

    label: str
    der: bytes

    def __repr__(self) -> str:
        return f"Block({self.label!r}, ...)"  # it may be a key

    def encode(self) -> bytes:
        """Returns the block in PEM format."""
        label, text = self.label.encode(), base64.b64encode(self.der)
        lines = b"\n".join(text[start : start + 64] for start in range(0, len(text), 64))
        return b"-----BEGIN %b-----\n%b\n-----END %b-----\n" % (label, lines, label)


class PemFile(NamedTuple):
    """The objects in a file, in order and without duplicates."""

    path: Path
    blocks: Sequence[Block]

    @classmethod
    def read(cls, path: Path) -> Self:
        """Reads PEM, DER, PKCS#7 or PKCS#12, also if the whole file is in Base64.

        Raises:
            CertificateError: it cannot be read, is empty or damaged, or needs a password.
        """
        try:
            content = read_secret_file(path)
        except SecretFileError as error:
            others = _other_files(path) if error.is_missing else ""
            raise CertificateError(f"cannot read {error}{others}") from None
        if not content.strip():
            raise CertificateError(f"cannot use {path}: it is empty")
        blocks = _find_blocks(path, content) or _find_blocks(path, _from_base64(content) or b"")
        return cls(path, [*dict.fromkeys(blocks)])

    @property
    def certificates(self) -> list[Block]:
        return [block for block in self.blocks if block.label in _CERTIFICATES]

    @property
    def keys(self) -> list[Block]:
        return [block for block in self.blocks if block.label in _KEYS]

    @property
    def revocation_lists(self) -> list[Block]:
        return [block for block in self.blocks if block.label in _REVOCATION_LISTS]

    def describe(self) -> str:
        """Says what the file holds, for an error about something that it lacks."""
        meanings = [_MEANINGS.get(label, f"a block {label}") for label, _ in self.blocks]
        if meanings:
            return f"it holds {' and '.join(dict.fromkeys(meanings))}"
        return "it is neither PEM, DER nor PKCS#12"


def _find_blocks(path: Path, content: bytes) -> list[Block]:
    if content.startswith(_JAVA_KEY_STORES):
        raise CertificateError(
            f"{path} is a Java keystore: convert it with `keytool -importkeystore "
            "-deststoretype PKCS12`, and the result with `openssl pkcs12 -nodes`"
        )
    # ASCII in UTF-16 or UTF-32 is ASCII with zeros, even if `cat` has joined several encodings.
    blocks = [*_pem_blocks(path, content.replace(b"\0", b""))]
    if not blocks and content.startswith(_DER_SEQUENCE):
        return _unpack(path, content)
    return [
        part
        for block in blocks
        for part in (_unpack(path, block.der) if block.label == "PKCS7" else [block])
    ]


def _pem_blocks(path: Path, text: bytes) -> Iterator[Block]:
    """Yields the blocks that are not commented out."""
    boundaries = [*_BOUNDARY.finditer(text)]
    for begin, end in zip_longest(boundaries, boundaries[1:]):
        line_start = text.rfind(b"\n", 0, begin.start()) + 1
        if begin[1] != b"BEGIN" or not _LINE_OF_BLOCKS.match(text, line_start):
            continue
        label = begin[2].decode()
        if end is None or end.groups() != (b"END", begin[2]):
            problem = "has no END line"
        elif _ENCRYPTION_HEADER in (body := text[begin.end() : end.start()]):
            yield Block(_ENCRYPTED_KEY, b"")
            continue
        elif der := _from_base64(body):
            yield Block(label, der)
            continue
        else:
            problem = "is not valid Base64"
        line = text.count(b"\n", 0, line_start) + 1
        raise CertificateError(
            f"{path} is damaged or cut off: the {label} that begins in line {line} {problem}. "
            "Copy the file again"
        )


def _from_base64(text: bytes) -> bytes | None:
    try:
        return base64.b64decode(_SPACE.sub(b"", text), validate=True)
    except binascii.Error:
        return None


def _unpack(path: Path, der: bytes) -> list[Block]:
    from quorate.runtime.tls.binary_formats import unpack  # noqa: PLC0415

    return [Block(*each) for each in unpack(path, der)]


def _other_files(missing: Path) -> str:
    """Lists the TLS files next to a missing file, since each CA names its files differently."""
    names = []
    with contextlib.suppress(OSError):
        names = sorted(
            each.name
            for each in missing.parent.iterdir()
            if each.suffix in _USUAL_SUFFIXES and each.name != missing.name
        )
    more = ", ..." if len(names) > _MAX_NAMED_FILES else ""
    return f". Its directory contains {', '.join(names[:_MAX_NAMED_FILES])}{more}" if names else ""


# --------------------------------------------------------------------- filling a context


class Trust(NamedTuple):
    """The CAs that one side trusts, and their revocation lists."""

    authorities: PemFile | None
    """The trusted CAs; None to use the system's trust store."""
    revocations: PemFile | None
    """None if revocations are not checked."""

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
        """Sets up certificate verification, with the same rules on every Python version."""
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
    """A private key with its certificate."""

    path: Path
    """The path of the certificate file."""
    chain: Sequence[Block]
    """The key's certificate, followed by the other certificates in the file."""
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
        """Whether key and certificate match. OpenSSL knows more key types than `cryptography`."""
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
    if file.keys[0].label == _ENCRYPTED_KEY:  # OpenSSL would prompt on the terminal
        raise CertificateError(
            f"{file.path} has a pass phrase: remove it with `openssl pkey -in "
            f"{shlex.quote(str(file.path))} -out FILE`"
        )
    return file.keys[0]


@contextlib.contextmanager
def _as_file(blocks: Iterable[Block]) -> Iterator[str]:
    """Yields the path of a file with these blocks, as `ssl` loads keys and CRLs only from files.

    On Linux the file is in memory, so no key reaches a disk and no writable directory is needed.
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
