"""The argument SOURCE of `quorate import`: a file, or a server with its TLS and login."""

import re
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote_to_bytes

from quorate.cli.environment import SOURCE_PASSWORD_VARIABLE
from quorate.protocol.addresses import parse_address

DEFAULT_PORT = 6379

_HAS_TLS = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}
_URL = re.compile(
    r"(?P<scheme>\w+)://(?:(?P<login>.*)@)?(?P<address>[^/?]*)(?P<rest>.*)", re.DOTALL
)
_HOST_AND_PORT = re.compile(r"[^/]+:\d+")
_FORMS = "give redis://HOST:PORT, rediss://HOST:PORT for TLS, or a file"


class Server(NamedTuple):
    address: str
    has_tls: bool = False
    user: bytes | None = None


def parse_source(text: str) -> Server | None:
    """Returns the server; None for a file or standard input.

    Raises:
        ValueError: the text is wrong. The error never repeats a password.
    """
    url = _URL.fullmatch(text.strip())
    if url is None:
        if "@" in text and _HOST_AND_PORT.fullmatch(text) and not Path(text).exists():
            raise ValueError(
                f"{_FORMS}, and the login with --source-user and {SOURCE_PASSWORD_VARIABLE}"
            )
        if _HOST_AND_PORT.fullmatch(text) and not Path(text).exists():
            parse_address(text)
            return Server(text)
        return None
    scheme, address = url["scheme"].lower(), url["address"]
    if scheme not in _HAS_TLS:
        raise ValueError(f"{scheme}:// is not supported: {_FORMS}")
    user, _, password = (url["login"] or "").partition(":")
    if password:
        raise ValueError(
            "all users of this machine can read a password on the command line: give "
            f"--source-password-file, or set {SOURCE_PASSWORD_VARIABLE}"
        )
    if url["rest"] not in {"", "/", "/0"}:
        raise ValueError(
            "leave out what follows the port: all databases are imported, each with its number"
        )
    if ":" not in address.rpartition("]")[2]:
        address = f"{address}:{DEFAULT_PORT}"
    parse_address(address)
    return Server(address, _HAS_TLS[scheme], unquote_to_bytes(user) or None)
