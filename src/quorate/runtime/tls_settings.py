"""Which files a node uses for TLS, and how strict it is."""

import os
from pathlib import Path
from typing import Literal, NamedTuple, get_args

import msgspec

TlsMode = Literal["allow", "prefer", "require"]
TLS_MODES: tuple[TlsMode, ...] = get_args(TlsMode)


class CertificateError(ValueError):
    """The files for TLS cannot be used; the text says why and what to do."""


class TlsFiles(NamedTuple):
    """The files of one node, as in `TlsSettings`."""

    ca: Path
    cert: Path
    key: Path
    crl: Path | None
    public_cert: Path | None = None
    public_key: Path | None = None


class TlsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """TLS of a node. Its files are read again when they change.

    Attributes:
        directory: has the files that are not named: `ca.crt`, `node-ID.crt`, `node-ID.key`, and
            maybe `ca.crl`. Without `node-ID.crt`, Kubernetes' `tls.crt` and `tls.key` are used.
        ca: the certificates of the trusted certificate authorities.
        cert: the node's certificate, and those of intermediate authorities.
        key: its private key; without a directory, by default in the file `cert`.
        crl: a list of revoked certificates from each authority.
        mode: `require` refuses plain text. `prefer` accepts it. `allow` accepts it, and connects to
            other nodes in plain text.
        authenticates_clients: clients that use TLS need a certificate too.
        public_cert: the certificate that clients and browsers get instead of `cert`, and those of
            intermediate authorities. Other nodes never see it.
        public_key: its private key; by default in the file `public_cert`.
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
        """Returns the files of a node. A list of revocations may appear in the directory later."""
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
    """Returns NAME.crt and NAME.key; those of a Kubernetes secret if the folder has only these."""
    own = directory / f"{name}.crt", directory / f"{name}.key"
    if any(map(os.path.lexists, own)) or not os.access(directory / "tls.key", os.R_OK):
        return own
    return directory / "tls.crt", directory / "tls.key"
