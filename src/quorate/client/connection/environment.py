"""Default addresses and credentials for a client that was created without `servers`.

They come from the environment, and otherwise refer to the local cluster of `quorate up`. The
command line uses the same variables, so an application reaches the same cluster as `quorate get` in
the same shell. A client with explicit servers ignores all these variables, so that a password is
sent only to the cluster it was meant for.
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
    """Returns the nodes in `QUORATE_SERVERS`, or those of `quorate up` if it is empty or unset.

    Raises:
        ValueError: the variable's value is invalid. The message names the variable.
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
    """Like `access_to`, but reads missing arguments from the CLI's environment variables."""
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
    """Returns the arguments of `client_context`, taking unspecified files from `directory`."""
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
