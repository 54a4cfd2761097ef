"""The cluster of a client that was given no servers: that of the environment, else the local one.

The variables are those of the command line, so a program reaches the cluster that `quorate get`
reaches in the same shell. A client that was given servers reads none of them: a password goes only
to the cluster that it was set for.
"""

import os
import ssl
from pathlib import Path

from quorate.client.connection.access import (
    Access,
    FilePath,
    access_to,
    client_context,
    password_in_variable,
    read_password,
)
from quorate.client.core.urls import Urls, parse_urls
from quorate.protocol.addresses import DEFAULT_SERVERS
from quorate.runtime.tls_settings import pair_in

SERVERS_VARIABLE = "QUORATE_SERVERS"
PASSWORD_VARIABLE = "QUORATE_PASSWORD"  # noqa: S105 - its name

_YES = {"1", "true", "t", "yes", "y", "on"}
_NO = {"", "0", "false", "f", "no", "n", "off"}


def default_urls() -> Urls:
    """Returns the nodes in `QUORATE_SERVERS`; those of `quorate up` if it is empty or not set.

    Raises:
        ValueError: the variable holds something else; the text names it.
    """
    try:
        return parse_urls(_variable(SERVERS_VARIABLE) or DEFAULT_SERVERS)
    except ValueError as error:
        raise ValueError(f"{SERVERS_VARIABLE}: {error}") from None


def default_access(
    urls: Urls,
    username: str | bytes | None,
    password: str | bytes | None,
    tls: ssl.SSLContext | bool | None,  # noqa: FBT001 - as in the signature of the Clerks
    files: tuple[FilePath | None, FilePath | None, FilePath | None],
) -> Access:
    """Like `access_to`, but the variables of the command line stand in for missing arguments."""
    if username is None:
        username = _variable("QUORATE_USER") or None
    if password is None and (path := _path("QUORATE_PASSWORD_FILE")):
        password = read_password(path)
    if password is None:
        password = password_in_variable(PASSWORD_VARIABLE)
    if tls is not None and tls is not True:
        return access_to(urls, username, password, tls, files)
    ca, cert, key = (None if each is None else Path(each) for each in files)
    if cert is None:
        cert, key = _path("QUORATE_CERT"), key or _path("QUORATE_KEY")
    found = tls_files(_path("QUORATE_TLS_DIR"), ca or _path("QUORATE_CA"), cert, key)
    is_encrypted = tls or any(found) or _is_on("QUORATE_TLS")
    return access_to(urls, username, password, client_context(*found) if is_encrypted else None)


def tls_files(
    directory: Path | None, ca: Path | None, cert: Path | None, key: Path | None
) -> tuple[Path | None, ...]:
    """Returns the arguments of `client_context`; the folder supplies the files not named."""
    crl = None
    if directory is not None and ca is None:
        ca = directory / "ca.crt"
        if os.path.lexists(directory / "ca.crl"):
            crl = directory / "ca.crl"
    if directory is not None and cert is None:
        own_cert, own_key = pair_in(directory, "client")
        if os.path.lexists(own_key):
            cert, key = own_cert, key or own_key
    return ca, cert, key, crl


def _variable(name: str) -> str:
    return os.environ.get(name, "").strip()


def _path(name: str) -> Path | None:
    return Path(text) if (text := _variable(name)) else None


def _is_on(name: str) -> bool:
    text = _variable(name).lower()
    if text not in _YES | _NO:
        raise ValueError(f"{name} is {text!r}: set it to 1 or 0")
    return text in _YES
