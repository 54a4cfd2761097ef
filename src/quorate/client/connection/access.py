"""The credentials of a client: TLS, and a user with a password."""

import os
import ssl
from pathlib import Path
from typing import NoReturn

from quorate.client.core.urls import Urls
from quorate.runtime.files.system_errors import cause_of
from quorate.runtime.files.text_files import TextError, read_text
from quorate.runtime.tls.session import UNKNOWN_AUTHORITY, WRONG_TIME

FilePath = str | os.PathLike[str]

_WRONG_NAME = {62, 64}  # X509_V_ERR_HOSTNAME_MISMATCH, X509_V_ERR_IP_ADDRESS_MISMATCH
_NO_TLS = {"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"}


class Access:
    """How a client connects and logs in. By default in plain text, and without a login.

    Args:
        username: the user; `default` if only a password is given.
        password: the password; empty if only a user is given.
        tls: a context for the client's side.

    Attributes:
        login: the command that logs in; empty if there is neither user nor password.
    """

    def __init__(
        self,
        username: str | bytes | None = None,
        password: str | bytes | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.username = _as_bytes("username", username)
        self.password = _as_bytes("password", password)
        self.tls = tls
        self.login: tuple[bytes, ...] = ()
        if self.username or self.password is not None:
            self.login = (b"AUTH", self.username or b"default", self.password or b"")

    def __repr__(self) -> str:
        password = None if self.password is None else "..."
        return f"Access(username={self.username!r}, password={password}, tls={bool(self.tls)})"


def _as_bytes(name: str, text: object) -> bytes | None:
    if isinstance(text, str):
        return text.encode(errors="surrogateescape")
    if text is None or isinstance(text, bytes):
        return text
    raise TypeError(f"{name} is bytes or str, not {type(text).__name__}")


ANONYMOUS = Access()


def access_to(
    urls: Urls,
    username: str | bytes | None,
    password: str | bytes | None,
    tls: ssl.SSLContext | bool | None,  # noqa: FBT001 - as in the signature of the Clerks
    files: tuple[FilePath | None, ...] = (),
) -> Access:
    """Combines the arguments of a Clerk with the login and TLS in its URLs; the arguments win.

    `files` are the arguments of `client_context`.

    Raises:
        ValueError: they contradict each other, or a file cannot be used.
        TypeError: one of them has a wrong type.
    """
    has_files = any(path is not None for path in files)
    context = None
    if not isinstance(tls, ssl.SSLContext | bool | None):
        raise TypeError(f"tls is True or an ssl.SSLContext, not {type(tls).__name__}; see ca=")
    if isinstance(tls, ssl.SSLContext):
        if has_files or tls.protocol is ssl.PROTOCOL_TLS_SERVER:
            raise ValueError("give either a client's context as tls, or the files ca, cert and key")
        context = tls
    elif tls or has_files or urls.has_tls:
        if tls is False:
            raise ValueError("tls=False contradicts rediss://, ca, cert and key")
        context = client_context(*files)
    return Access(
        urls.username if username is None else username,
        urls.password if password is None else password,
        context,
    )


def read_password(path: Path) -> bytes:
    """Returns the one line of a file.

    Raises:
        ValueError: it cannot be read, or holds something else; the text says which.
    """
    try:
        password = read_text(path).rstrip("\n")
    except OSError as error:
        raise ValueError(f"cannot read the password file {path}: {cause_of(error)}") from None
    except TextError:
        raise ValueError(f"the password file {path} is no text: save it as UTF-8") from None
    if not password or "\n" in password:
        raise ValueError(f"the password file {path} has to hold one line, the password")
    return password.encode()


def client_context(
    ca: FilePath | None = None,
    cert: FilePath | None = None,
    key: FilePath | None = None,
    crl: FilePath | None = None,
) -> ssl.SSLContext:
    """Returns a context that checks the certificates of nodes, and their names.

    Args:
        ca: the certificates of the trusted certificate authorities; by default the system's.
        cert: the client's own certificate, for nodes that ask for one.
        key: its private key, unless that is in the same file.
        crl: a list of revoked certificates from each certificate authority.

    Raises:
        ValueError: a file cannot be used; the text says why.
    """
    if key is not None and cert is None:
        raise ValueError(f"the key {key} needs its certificate too")
    for path in (ca, cert, key, crl):
        if path is not None:
            try:
                Path(path).open("rb").close()
            except OSError as error:
                raise ValueError(f"cannot read {path}: {cause_of(error)}") from None
    try:
        context = ssl.create_default_context(cafile=ca)
    except ssl.SSLError:
        raise ValueError(f"{ca} holds no certificate of an authority in PEM format") from None
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as nodes do, and Python from 3.13 on
    if crl is not None:
        try:
            context.load_verify_locations(crl)
        except ssl.SSLError:
            raise ValueError(f"{crl} holds no list of revoked certificates in PEM format") from None
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    if cert is not None:
        _load_own_certificate(context, cert, key or cert)
    return context


def _load_own_certificate(context: ssl.SSLContext, cert: FilePath, key: FilePath) -> None:
    def refuse_pass_phrase() -> NoReturn:  # OpenSSL would ask at the terminal
        raise ValueError(f"{key} has a pass phrase: remove it with `openssl pkey`")

    try:
        context.load_cert_chain(cert, key, password=refuse_pass_phrase)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise ValueError(f"{key} is not the key of the certificate {cert}") from None
        raise ValueError(
            f"{cert} has to hold a certificate and {key} its private key, both in PEM format"
        ) from None


def tls_problem(error: BaseException | None) -> str:
    """Returns why TLS with a node cannot work; empty if another attempt may succeed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        problem = f"its certificate is not trusted ({error.verify_message.rstrip('.')})"
        if error.verify_code in _WRONG_NAME:
            return f"{problem}: connect to a name or address that the certificate holds"
        if error.verify_code in WRONG_TIME:
            return f"{problem}: renew it, or correct the clock of this machine"
        if error.verify_code in UNKNOWN_AUTHORITY:
            return f"{problem}: name the certificate of the authority that has signed it"
        return problem
    reason = (getattr(error, "reason", "") or "") if isinstance(error, ssl.SSLError) else ""
    if reason in _NO_TLS:
        return "it does not speak TLS"
    alert = reason.partition("_ALERT_")[2].lower().replace("_", " ")
    if alert == "certificate required":
        return "it asks for a certificate of the client"
    if "certificate" in alert or alert == "unknown ca":
        return f"it does not trust the certificate of this client ({alert})"
    if alert in {"handshake failure", "protocol version"}:
        return f"it refuses the TLS handshake ({alert})"
    return ""
