"""Finds out whether a process listens at the addresses that it advertises.

A port may be forwarded in ways that this machine cannot see, so the results are only warnings.
"""

import errno
import socket
from collections.abc import Mapping, Sequence

from quorate.protocol.addresses import parse_address
from quorate.server.ports.listening import addresses_of, shown_address

_ELSEWHERE = errno.EADDRNOTAVAIL


async def resolved(addresses: Sequence[str]) -> list[str]:
    """Returns addresses with IP addresses instead of names. Omits a name that does not resolve."""
    return [
        shown_address((each.text, port))
        for host, port in map(parse_address, addresses)
        for each in await addresses_of(host)
    ]


async def addresses_to_bind(addresses: Sequence[str]) -> list[str]:
    """Returns the local IP addresses of listen addresses, except those that a wildcard covers."""
    own = list(dict.fromkeys(filter(is_own, await resolved(addresses))))
    return [each for each in own if not any(_covers(one, each) for one in own if one != each)]


async def why_not_served(
    kind: str,
    advertised: str,
    ports: Mapping[str, Sequence[str]],
    *,
    trusts_listeners: bool = False,
) -> str:
    """Returns why connections to an advertised address would go astray; empty if they may not.

    `ports` has the listen addresses of each kind of port, such as `client`. With
    `trusts_listeners`, another program at the advertised address is assumed to forward it.
    """
    targets = [each for each in await resolved([advertised]) if is_own(each)]
    taken_by = [each for each, listened in ports.items() if await reaches(advertised, listened)]
    is_held = not taken_by and errno.EADDRINUSE in map(_bind_error, targets)
    if kind in taken_by or (is_held and trusts_listeners) or not targets:
        return ""
    holder = "another program" if is_held else "nothing"
    found = f"is its {taken_by[0]} port" if taken_by else f"{holder} listens on"
    return (
        f"this process advertises the {kind} address {advertised}, which {found}. Its {kind} port "
        f"is {', '.join(ports[kind])}: correct one of them, unless that address is forwarded"
    )


async def reaches(address: str, listened: Sequence[str]) -> bool:
    """Whether a connection to an address would arrive at one of this machine's listen addresses."""
    port = parse_address(address).port
    if parse_address(address).is_wildcard:  # a connection to it goes to the loopback interface
        address = f"localhost:{port}"
    if not (listened := [each for each in listened if parse_address(each).port == port]):
        return False  # without a DNS lookup
    targets = [each for each in await resolved([address]) if is_own(each)]
    return any(_covers(one, target) for one in await resolved(listened) for target in targets)


def is_own(address: str) -> bool:
    """Whether this machine has the IP address of a resolved address."""
    return _bind_error(address) != _ELSEWHERE


def _bind_error(address: str) -> int | None:
    host, port = parse_address(address)
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            trial.bind((host, port))
    except OSError as error:
        return error.errno if error.errno in {errno.EADDRINUSE, errno.EACCES} else _ELSEWHERE
    return None


def _covers(listened: str, target: str) -> bool:
    own, wanted = parse_address(listened), parse_address(target)
    has_family = ":" in own.host or ":" not in wanted.host
    return own == wanted or (own.port == wanted.port and own.is_wildcard and has_family)
