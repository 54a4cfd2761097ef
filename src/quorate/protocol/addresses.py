"""Parses and validates node addresses, without DNS lookups.

An address is `HOST:PORT`. A server list may omit hosts or ports, as in `db1,db2` or `db:7001,7002`.
"""

import ipaddress
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

DEFAULT_HOST = "127.0.0.1"
DEFAULT_PORT = 7001
DEFAULT_SERVERS = tuple(f"{DEFAULT_HOST}:{DEFAULT_PORT + offset}" for offset in range(3))
"""The client addresses of `quorate up`, which clients connect to by default."""

_FORM = "write HOST:PORT, for example 127.0.0.1:7001"
_BLANKS_AND_QUOTES = " \t\r\n\"'`\u2018\u2019\u201c\u201d"
"""Characters that shells, files and word processors leave around an address."""
_ZERO = re.compile(r"0x?0*(\.0x?0*){0,3}", re.IGNORECASE)
"""All spellings of 0.0.0.0 that the system accepts."""
_MAPPED_ZERO = 0xFFFF << 32  # ::ffff:0.0.0.0
_HOST_NAME = re.compile(r"\w[\w.-]*")
_OPTION = re.compile(r"^[^/@?]*=|[?&]password=|^password(:|$)", re.IGNORECASE)
"""Matches an option in an address list, as found in .NET connection strings and some URLs."""
_PLAIN = {"http", "redis", "tcp"}
TLS_SCHEMES = {"https", "rediss"}


class Address(NamedTuple):
    """Where a node listens. An IPv6 `host` has no brackets."""

    host: str
    port: int

    @property
    def certified_name(self) -> str:
        """The host as it appears in certificates: with no trailing dot and no IPv6 zone."""
        return self.host.partition("%")[0].removesuffix(".")

    @property
    def is_wildcard(self) -> bool:
        """Whether the host means all of a machine's addresses, which only works for listening."""
        return _is_wildcard(self.host)


@lru_cache
def _is_wildcard(host: str) -> bool:
    if _ZERO.fullmatch(host):
        return True
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False  # a name
    return address.is_unspecified or int(address) == _MAPPED_ZERO


@lru_cache  # each handshake asks for the same few addresses
def parse_address(text: str) -> Address:
    """Parses `HOST:PORT`; an IPv6 host is written in brackets.

    Raises:
        ValueError: the text has another form; the error says what is wrong and how to write it.
    """
    problem = _problem(text)
    if problem:
        raise ValueError(f"bad server address {text!r}: {problem}")
    host, _, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    return Address(host, int(port))


@lru_cache
def is_loopback(text: str) -> bool:
    """Whether only the machine itself can connect to an address; False for names."""
    host, _ = parse_address(text)
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def unmapped(host: str) -> str:
    """Returns `a.b.c.d` for `::ffff:a.b.c.d`, which is how a socket on `[::]` reports IPv4."""
    return host.removeprefix("::ffff:") if "." in host else host


def _problem(text: str) -> str:
    """Returns what is wrong with an address and how to write it; empty if nothing is."""
    host, colon, port = text.rpartition(":")
    if not colon:
        host, port = port, ""
    if any(character.isspace() for character in text):
        return f"it contains a space; {_FORM}"
    is_bracketed = host.startswith("[") and host.endswith("]")
    if ":" in host and not is_bracketed:
        if text.startswith("[") and "]" not in text:
            return "a bracket is not closed; write [HOST]:PORT, for example [::1]:7001"
        if _is_ipv6(host):
            return f"an IPv6 host needs brackets: write [{host}]:{port} if {port} is the port"
        if _is_ipv6(text.strip("[]")):
            return f"the port is missing; write [HOST]:PORT, for example [{text.strip('[]')}]:7001"
        return f"it has more than one colon; {_FORM}"
    if host in {"", "[]"} or (host.isascii() and host.isdigit() and not port):
        known = text.strip("[]:")
        if known.isascii() and known.isdigit():
            return f"the host is missing; write HOST:PORT, for example 127.0.0.1:{known}"
        if not known:
            return f"the host is missing; {_FORM}"
    if not port:
        return f"the port is missing; write HOST:PORT, for example {text.strip(':')}:7001"
    if not (port.isascii() and port.isdigit() and len(port) < 20 and 1 <= int(port) <= 65535):
        return f"{port!r} is not a port, which is a number from 1 to 65535; {_FORM}"
    return ""


def _is_ipv6(text: str) -> bool:
    try:
        return ipaddress.ip_address(text).version == 6
    except ValueError:
        return False


def clean_address(text: str) -> str:
    """Converts an address as people type or paste it to `HOST:PORT`.

    Removes blanks and quotes around it, a leading `http://`, `redis://` or `tcp://`, and a trailing
    slash or database number 0.

    Raises:
        ValueError: the text is not an address, or holds more, such as a password; `parse_urls`
            parses a client's URLs. The error says what is wrong.
    """
    bare = text.strip(_BLANKS_AND_QUOTES)
    scheme, separator, rest = bare.rpartition("://")
    if "@" in rest:
        *_, host = rest.rpartition("@")
        raise ValueError(
            f"bad server address '...@{host}': it holds a user or a password, which do not belong "
            "here; leave out everything before the host"
        )
    if "?" in bare:  # a password may follow
        start = bare.partition("?")[0]
        raise ValueError(f"bad server address '{start}?...': leave out the options from ? on")
    if scheme.lower() in TLS_SCHEMES:
        raise ValueError(
            f"bad server address {text!r}: {scheme}:// asks for encryption, which is chosen by "
            f"options here; write {rest}"
        )
    if separator and scheme.lower() not in _PLAIN:
        raise ValueError(f"bad server address {text!r}: {scheme}:// is not known here; {_FORM}")
    address, _, path = rest.partition("/")
    if address and path.strip("/") not in {"", "0"}:
        raise ValueError(
            f"bad server address {text!r}: an address cannot select a database, so leave out "
            f"/{path}; write {address}"
        )
    host, _, port = address.rpartition(":")
    if _is_ipv6(host) and not _is_ipv6(address):  # so the last colon is before the port
        address = f"[{host}]:{port}"
    problem = _problem(address)
    if problem:
        raise ValueError(f"bad server address {text!r}: {problem}")
    return address


def is_bare_port(text: str) -> bool:
    """Whether a text is a port without a host: `7001` or `:7001`."""
    return re.fullmatch(r":?[1-9][0-9]*", text) is not None


def _is_bare_host(text: str) -> bool:
    if text.startswith("[") and text.endswith("]"):
        return _is_ipv6(text[1:-1])
    return _HOST_NAME.fullmatch(text) is not None and not text.isdigit()


def complete_address(text: str, earlier: Sequence[str]) -> str:
    """Like `clean_address`, but also accepts the short forms allowed in a server list.

    A host without a port gets `DEFAULT_PORT`. A port without a host gets the host of the last
    address in `earlier`, as in `db:7001,7002`, or else `DEFAULT_HOST`.
    """
    if is_bare_port(text):
        host = earlier[-1].rpartition(":")[0] if earlier else DEFAULT_HOST
        text = f"{host}:{text.removeprefix(':')}"
    elif _is_bare_host(text):
        text = f"{text}:{DEFAULT_PORT}"
    return clean_address(text)


def parse_resolvable_address(text: str) -> Address:
    """Like `parse_address`, but also rejects malformed host names.

    Raises:
        ValueError: the error says what is wrong and how to write the address.
    """
    address = parse_address(text)
    try:
        address.host.encode("idna")  # as `socket.getaddrinfo` does
    except UnicodeError as error:
        raise ValueError(
            f"bad server address {text!r}: no host has such a name; {_FORM}"
        ) from error
    return address


def check_advertised_address(text: str) -> None:
    """Checks an address that is given to other nodes and to clients.

    Raises:
        ValueError: the text is not an address, or means all addresses of a machine.
    """
    if parse_resolvable_address(text).is_wildcard:
        raise ValueError(
            f"{text} stands for all addresses of a machine, so no other machine finds the node "
            "there: give it the machine's own address or name. Use --listen-client and "
            "--listen-peer to set where it listens"
        )


def split_addresses(text: str) -> list[str]:
    """Splits a list of addresses at commas, semicolons and blanks.

    Raises:
        ValueError: one of them is not an address; see `clean_address`.
    """
    return [clean_address(part) for part in address_texts(text)]


def address_texts(servers: str | Iterable[str]) -> list[str]:
    """Splits one or more address lists into individual addresses.

    Raises:
        ValueError: a list contains an option. The error does not quote it: it may be a password.
        TypeError: one of the lists is not a string.
    """
    parts: list[str] = []
    for text in [servers] if isinstance(servers, str) else servers:
        if not isinstance(text, str):
            raise TypeError(f"a server address is a str, not {type(text).__name__}; {_FORM}")
        parts += [part.strip(_BLANKS_AND_QUOTES) for part in re.split(r"[\s,;]", text)]
    if any(_OPTION.search(part) for part in parts):
        raise ValueError(
            "bad server address: the list holds an option such as password=..., which does not "
            f"belong there; give a password separately, and {_FORM}"
        )
    return [part for part in parts if part]


def parse_servers(servers: str | Iterable[str]) -> tuple[str, ...]:
    """Parses the addresses of a cluster's nodes: one string with a list, or several strings.

    `complete_address` describes the short forms.

    Returns:
        The addresses as `HOST:PORT`, in the order given and without repetitions.

    Raises:
        ValueError: one of them is not an address, or there is none.
        TypeError: one of them is not a string.
    """
    addresses: list[str] = []
    texts = address_texts(servers)
    for text in reversed(texts):  # the texts before the last "@" may be parts of a password
        if "@" in text:
            clean_address(text)
    for text in texts:
        addresses.append(complete_address(text, addresses))
    if not addresses:
        raise ValueError(f"no server address given: {_FORM}")
    return tuple(dict.fromkeys(addresses))


def unix_address(path: str) -> str:
    """Returns the address shown for clients of a Unix socket: `PATH:0`, as in Redis.

    The path is absolute. Output such as `CLIENT LIST` needs it to be a single printable word.
    """
    return "".join(each if each.isprintable() and each != " " else "?" for each in path) + ":0"


def unix_path(address: str) -> str:
    """Returns the path in a `unix_address`; empty for the address of any other client."""
    return address.removesuffix(":0") if address.startswith("/") else ""
