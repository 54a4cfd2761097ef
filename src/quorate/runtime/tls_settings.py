"""A node's TLS settings: which files it uses, and whether it also accepts plaintext."""

import os
from pathlib import Path
from typing import Literal, NamedTuple, get_args

import msgspec

TlsMode = Literal["allow", "prefer", "require"]
TLS_MODES: tuple[TlsMode, ...] = get_args(TlsMode)


class CertificateError(ValueError):
    """The TLS files cannot be used. The message says why and what to do."""


class TlsFiles(NamedTuple):
    """The files of one node, as in `TlsSettings`."""

    ca: Path
    cert: Path
    key: Path
    crl: Path | None
    public_cert: Path | None = None
    public_key: Path | None = None


class TlsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """A node's TLS settings. The node reloads the files when they change.

    Attributes:
        directory: where to find the files that are not given explicitly: `ca.crt`, `node-ID.crt`,
            `node-ID.key` and optionally `ca.crl`. If there is no `node-ID.crt`, Kubernetes'
            `tls.crt` and `tls.key` are used.
        ca: the certificates of the trusted certificate authorities (CAs).
        cert: the node's certificate, with any intermediate CA certificates.
        key: the node's private key. Without `directory`, it is read from `cert` by default.
        crl: a certificate revocation list from each CA.
        mode: `require` rejects plaintext connections. `prefer` accepts them. `allow` accepts them,
            and also connects to other nodes in plaintext.
        authenticates_clients: whether clients that use TLS must present a certificate.
        public_cert: the certificate shown to clients and browsers instead of `cert`, with any
            intermediate CA certificates. Other nodes never see it.
        public_key: the private key for `public_cert`. By default it is read from that file.
    """

    directory: str | os.PathLike[str] | None = None
    ca: str | os.PathLike[str] | None = None
    cert: str | os.PathLike[str] | None = None
    key: str | os.PathLike[str] | None = None
    crl: str | os.PathLike[str] | None = None
    mode: TlsMode = "require"
    authenticates_clients: bool = False
    public_cert: str | os.PathLike[str] | None = None
    public_key: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if self.mode not in TLS_MODES:
            raise ValueError(f"the mode is one of {', '.join(TLS_MODES)}, not {self.mode!r}")
        if not self.directory and not (self.ca and self.cert):
            raise ValueError("TLS needs a directory, or all of ca, cert and key")
        if self.public_key and not self.public_cert:
            raise ValueError("public_key needs public_cert too")

    def find_files(self, node: int) -> TlsFiles:
        """Returns a node's current files. A revocation list may be added to the directory later."""
        directory = Path(self.directory or "")
        cert, key = pair_in(directory, f"node-{node}")
        if not self.directory:
            key = Path(self.cert or cert)
        crl = Path(self.crl or directory / "ca.crl")
        return TlsFiles(
            Path(self.ca or directory / "ca.crt"),
            Path(self.cert or cert),
            Path(self.key or key),
            crl if self.crl or (self.directory and os.path.lexists(crl)) else None,
            Path(self.public_cert) if self.public_cert else None,
            Path(self.public_key) if self.public_key else None,
        )


def pair_in(directory: Path, name: str) -> tuple[Path, Path]:
    """Returns NAME.crt and NAME.key, or Kubernetes' tls.crt and tls.key if only those exist."""
    own = directory / f"{name}.crt", directory / f"{name}.key"
    if any(map(os.path.lexists, own)) or not os.access(directory / "tls.key", os.R_OK):
        return own
    return directory / "tls.crt", directory / "tls.key"
