"""Parses and validates the options for a cluster's id, its members, and a node's addresses.

All functions raise `ConfigError` for invalid input. `where` names the option in the error message.
"""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from quorate.protocol.addresses import (
    check_advertised_address,
    clean_address,
    parse_resolvable_address,
    split_addresses,
)
from quorate.raft.configuration import MAX_MEMBERS, MAX_NODE_ID, Member, NodeId
from quorate.server.ports.listening import MAX_PATH_BYTES, UnixSocketSettings

_MEMBER_FORM = "write ID=PEERHOST:PORT,CLIENTHOST:PORT, for example 1=127.0.0.1:8001,127.0.0.1:7001"
_MEMBER_BEGINNING = re.compile(r"""[\s,;"']*([^\s,;"'=]*)\s*=""")
_MAX_CLUSTER_ID_LENGTH = 64


class ConfigError(Exception):
    """The options are wrong or contradict each other; the text says what to do."""


def parse_members(texts: Sequence[str]) -> tuple[Member, ...]:
    """Returns the members sorted by id, and rejects duplicate ids and addresses."""
    members = sorted(_read_members(texts), key=lambda member: member.id)
    repeated_id = _first_repeated(member.id for member in members)
    if repeated_id is not None:
        raise ConfigError(f"two members have the id {repeated_id}: give each member its own id")
    repeated_address = _first_repeated(_addresses(members))
    if repeated_address is not None:
        raise ConfigError(
            f"the address {repeated_address} occurs twice among the members: each member needs its "
            "own client address and its own peer address"
        )
    return tuple(members)


def _read_members(texts: Sequence[str]) -> Iterator[Member]:
    """Parses the members. Each string may contain several."""
    before, *parts = _MEMBER_BEGINNING.split(" ".join(texts))
    if before.strip() or (texts and not parts):
        raise ConfigError(f"bad member {before.strip()!r}: {_MEMBER_FORM}")
    for node, rest in zip(parts[::2], parts[1::2], strict=True):
        text = f"{node}={rest.strip()}"
        addresses = read_addresses([rest], f"member {text!r}")
        if not _is_node_id(node) or len(addresses) != 2:
            raise ConfigError(f"bad member {text!r}: {_MEMBER_FORM}")
        yield Member(NodeId(int(node)), *addresses)


def _is_node_id(text: str) -> bool:
    is_short_number = text.isascii() and text.isdigit() and len(text) <= len(str(MAX_NODE_ID))
    return is_short_number and 1 <= int(text) <= MAX_NODE_ID


def _addresses(members: Sequence[Member]) -> Iterator[str]:
    for member in members:
        yield member.peer_address
        yield member.client_address


def _first_repeated(values: Iterator[int] | Iterator[str]) -> int | str | None:
    seen: set[int | str] = set()
    for value in values:
        if value in seen:
            return value
        seen.add(value)
    return None


def check_cluster_id(cluster_id: str, where: str) -> None:
    if not cluster_id.isprintable() or not 1 <= len(cluster_id) <= _MAX_CLUSTER_ID_LENGTH:
        raise ConfigError(
            f"bad cluster id {cluster_id!r}: {where} takes 1 to {_MAX_CLUSTER_ID_LENGTH} "
            "printable characters"
        )


def check_new_cluster(cluster_id: str, members: tuple[Member, ...]) -> None:
    check_cluster_id(cluster_id, "--initialize")
    if not members:
        raise ConfigError(
            "--initialize needs the members of the new cluster: give a --member for each"
        )
    for address in _addresses(members):
        check_own_address(address, "--member")
    if len(members) > MAX_MEMBERS:
        raise ConfigError(
            f"{len(members)} members are too many: a cluster has at most {MAX_MEMBERS}"
        )


def read_addresses(texts: Sequence[str], where: str) -> list[str]:
    try:
        return [read_address(address, where) for text in texts for address in split_addresses(text)]
    except ValueError as error:
        raise ConfigError(f"{where}: {error}") from error


def read_address(text: str, where: str) -> str:
    """Normalizes an address to `HOST:PORT`, without quotes or scheme. Rejects invalid hostnames."""
    try:
        address = clean_address(text)
        parse_resolvable_address(address)
    except ValueError as error:
        raise ConfigError(f"{where}: {error}") from error
    return address


def check_own_address(text: str, where: str) -> None:
    """Rejects an address at which the other members could not reach this node."""
    try:
        check_advertised_address(text)
    except ValueError as error:
        raise ConfigError(f"{where}: {error}") from error


def unix_socket_settings(given: str | None, permissions: str | None) -> UnixSocketSettings | None:
    if given is None:
        if permissions is not None:
            raise ConfigError(
                "--unix-socket-permissions needs --unix-socket: give it, or remove this"
            )
        return None
    check_path("--unix-socket", given)
    path = Path(given).absolute()
    if (length := len(bytes(path))) > MAX_PATH_BYTES:
        raise ConfigError(
            f"--unix-socket: {path} has {length} bytes, and the path of a socket may have "
            f"{MAX_PATH_BYTES}: choose a shorter one"
        )
    if permissions is None:
        return UnixSocketSettings(str(path))
    if not re.fullmatch("0?[0-7]{3}", permissions):
        raise ConfigError(
            f"--unix-socket-permissions: {permissions!r} is not three octal digits, such as 660"
        )
    return UnixSocketSettings(str(path), int(permissions, 8))


def check_path(option: str, path: str) -> None:
    if not path or "\0" in path or "\n" in path:  # never echoed: it may be a private key
        raise ConfigError(f"{option} takes a path, which is one line and not empty")
