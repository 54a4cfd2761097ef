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


class TlsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """TLS of a node. All files are in PEM format, and are read again when they change.

    Attributes:
        directory: has the files that are not named: `ca.crt`, `node-ID.crt`, `node-ID.key`, and
            maybe `ca.crl`.
        ca: the certificates of the trusted certificate authorities.
        cert: the node's certificate, followed by those of intermediate authorities.
        key: its private key.
        crl: a list of revoked certificates from each authority.
        mode: `require` refuses plain text. `prefer` accepts it. `allow` accepts it, and connects to
            other nodes in plain text.
        authenticates_clients: clients that use TLS need a certificate too.
    """

    directory: str | os.PathLike[str] | None = None
    ca: str | os.PathLike[str] | None = None
    cert: str | os.PathLike[str] | None = None
    key: str | os.PathLike[str] | None = None
    crl: str | os.PathLike[str] | None = None
    mode: TlsMode = "require"
    authenticates_clients: bool = False

    def __post_init__(self) -> None:
        if self.mode not in TLS_MODES:
            raise ValueError(f"the mode is one of {', '.join(TLS_MODES)}, not {self.mode!r}")
        if not self.directory and not (self.ca and self.cert and self.key):
            raise ValueError("TLS needs a directory, or all of ca, cert and key")

    def find_files(self, node: int) -> TlsFiles:
        """Returns the files of a node. A list of revocations may appear in the directory later."""
        directory = Path(self.directory or "")
        crl = Path(self.crl or directory / "ca.crl")
        return TlsFiles(
            Path(self.ca or directory / "ca.crt"),
            Path(self.cert or directory / f"node-{node}.crt"),
            Path(self.key or directory / f"node-{node}.key"),
            crl if self.crl or (self.directory and os.path.lexists(crl)) else None,
        )
