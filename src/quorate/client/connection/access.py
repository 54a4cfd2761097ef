"""Builds a client's credentials (TLS context, user, password) from arguments, URLs and files."""

import os
import ssl
import sys
from pathlib import Path

from quorate.client.core.urls import Urls
from quorate.runtime.files.secret_files import SecretFileError, read_secret_file
from quorate.runtime.files.text_files import TextError, decode_text

FilePath = str | os.PathLike[str]

_CTRL_Z = "\x1a"
"""Windows's `copy` appends it to text. Clusters have stored their passwords without it."""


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
    raise TypeError(f"{name} must be bytes or str, not {type(text).__name__}")


ANONYMOUS = Access()


def access_to(
    urls: Urls,
    username: str | bytes | None,
    password: str | bytes | None,
    tls: ssl.SSLContext | bool | None,  # noqa: FBT001 - as in the signature of the Clerks
    files: tuple[FilePath | None, ...] = (),
) -> Access:
    """Combines a Clerk's arguments with the login and TLS settings in its URLs.

    The arguments take precedence. `files` are the arguments of `client_context`.

    Raises:
        ValueError: the settings contradict each other, or a file cannot be used.
        TypeError: an argument has the wrong type.
    """
    has_files = any(path is not None for path in files)
    context = None
    if not isinstance(tls, ssl.SSLContext | bool | None):
        raise TypeError(f"tls must be True or an ssl.SSLContext, not {type(tls).__name__}; see ca=")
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
    """Reads a one-line password from a file or pipe, as UTF-8. Spaces are part of a password.

    Raises:
        ValueError: the file cannot be read or contains something else; the message says which.
    """
    try:
        text = decode_text(read_secret_file(path))
    except SecretFileError as error:
        raise ValueError(f"cannot read the password file {error}") from None
    except TextError as error:
        raise ValueError(f"cannot read the password file {path}: {error}") from None
    password = "\n".join(line.removesuffix(_CTRL_Z) for line in text.split("\n")).rstrip("\n")
    if not password or "\n" in password:
        lines = password.count("\n") + 1
        slip = f"it has {lines} lines" if password else "it is empty"
        raise ValueError(f"the password file {path} must contain one line, the password: {slip}")
    return password.encode()


def password_in_variable(name: str) -> bytes | None:
    """Returns the password in an environment variable; None if the variable is empty or unset.

    Trailing line breaks are stripped, as for a password file, because Kubernetes fills variables
    from files.
    """
    return _as_bytes(name, os.environ.get(name, "").rstrip("\r\n")) or None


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
    # Imported lazily: most commands do not use TLS, and the import would slow their startup.
    from quorate.runtime.tls.loading import KeyPair, Trust  # noqa: PLC0415

    if key is not None and cert is None:
        raise ValueError("the key needs its certificate too")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if (key_log := os.environ.get("SSLKEYLOGFILE")) and not sys.flags.ignore_environment:
        context.keylog_filename = key_log  # as in `ssl.create_default_context`
    Trust.read(_path(ca), _path(crl)).load_into(context)
    if cert is not None:
        KeyPair.read(Path(cert), _path(key)).load_into(context)
    return context


def _path(path: FilePath | None) -> Path | None:
    return None if path is None else Path(path)
