"""Parses server addresses that may specify TLS or a login: `rediss://user:password@host:port`.

Error messages never reveal any part of a password, even if it contains address separators.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes

from quorate.protocol.addresses import (
    TLS_SCHEMES,
    address_texts,
    clean_address,
    complete_address,
    parse_servers,
)

_URL = re.compile(r"(?P<scheme>\w+)://(?:(?P<user>[^:]*):(?P<password>.*)@)?(?P<rest>[^@]*)")
_BAD_LOGIN = (
    "bad server address with a login: write redis://USER:PASSWORD@HOST:PORT, or "
    "redis://:PASSWORD@HOST:PORT, with %2C, %3B and %20 for a comma, a semicolon and a space"
)


@dataclass(frozen=True, slots=True)
class Urls:
    """The nodes of a cluster. TLS or a login in one address applies to all of them."""

    servers: tuple[str, ...]
    has_tls: bool
    username: bytes | None
    password: bytes | None = field(repr=False)


def parse_urls(servers: str | Iterable[str]) -> Urls:
    """Parses addresses like `parse_servers`, but also accepts URLs with TLS or a login."""
    texts = address_texts(servers)
    addresses: list[str] = []
    logins, has_tls = set(), False
    for position, text in enumerate(texts):
        plain = text
        if url := _URL.fullmatch(text):
            is_encrypted = url["scheme"].lower() in TLS_SCHEMES
            has_tls |= is_encrypted
            plain = url["rest"] if is_encrypted else f"{url['scheme']}://{url['rest']}"
            if url["user"] is not None:
                logins.add((_decode(url["user"]), _decode(url["password"])))
        try:
            addresses.append(clean_address(plain) if url else complete_address(plain, addresses))
        except ValueError:
            if any("@" in later for later in (plain, *texts[position + 1 :])):
                raise ValueError(_BAD_LOGIN) from None
            raise
    if len(logins) > 1:
        raise ValueError("the server addresses contain different logins: a client can use only one")
    return Urls(parse_servers(addresses), has_tls, *next(iter(logins), (None, None)))


def _decode(text: str) -> bytes | None:
    return unquote_to_bytes(text.encode(errors="surrogateescape")) or None
