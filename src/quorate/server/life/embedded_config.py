"""Validates an embedded node's keyword arguments, and converts them to a `ServerConfig`."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from quorate.node.settings import NodeSettings
from quorate.protocol.addresses import check_advertised_address, is_loopback, parse_address
from quorate.raft.configuration import Member, NodeId
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.config import ServerConfig

MIN_ELECTION_TIMEOUT_S, MAX_ELECTION_TIMEOUT_S = 0.01, 60
"""The allowed range, in seconds. A larger value was probably meant as milliseconds."""


def embedded_config(  # noqa: PLR0913 - the keywords of a node
    *,
    node: int | str,
    members: Mapping[int, str],
    directory: str | os.PathLike[str],
    cluster: str = "machine",
    election_timeout: float | None = None,
    max_value_bytes: int | None = None,
    settings: NodeSettings | None = None,
    tls: TlsSettings | None = None,
    admin: str | None = None,
    join: Sequence[str] = (),
    admin_password: str | None = None,
    insecure: bool = False,
    serves_calls: bool = False,
    call_password: str | Sequence[str] | None = None,
    listen_peer: str | None = None,
    listen_admin: str | None = None,
) -> ServerConfig:
    """Returns the configuration of an embedded node.

    Args:
        node: this node's id. A string is accepted, for example from an environment variable.
        members: the `HOST:PORT` of each initial member, by id. Use the same value on all nodes.
            With `join`, only this node's own address is needed.
        directory: this node's data directory. Never start two nodes on copies of one directory.
        cluster: the cluster's name. Nodes with different cluster names reject each other.
        election_timeout: how many seconds without a leader trigger an election, 0.5 by default. Use
            the same value on all nodes. Heartbeat and retry intervals scale with it.
        max_value_bytes: the size limit for a command's encoded arguments, 1 MiB by default.
        settings: other limits and timeouts, which few applications need to change.
        tls: the certificates that authenticate and encrypt both ports; None for plaintext.
        admin: the `HOST:PORT` on which this node serves `quorate status`, `member`, `backup` and
            the other operator commands. If set, a node that lost its data rejoins automatically.
        join: the `admin` addresses of some members of a running cluster, which this node joins if
            it has no data.
        admin_password: the password that allows everything on the `admin` port. Use the same value
            on all nodes.
        insecure: allows other machines to reach this node without TLS, or its `admin` port without
            a login.
        serves_calls: lets a `ClassClient` call the class on the `admin` port.
        call_password: the password for a `ClassClient`. It allows calls of the class, but no
            operator commands. To change it without downtime, pass a list of passwords.
        listen_peer: the address to listen on for other nodes, if not the one in `members`.
        listen_admin: the address to listen on for operators and clients, if not `admin`.

    Raises:
        ValueError: an option is invalid, or options contradict each other.
    """
    if isinstance(node, str):
        if not node.strip().isdecimal():
            raise ValueError(f"node is the number of a member, not {node!r}")
        node = int(node)
    if node not in members:
        raise ValueError(f"node {node} is not among the members {sorted(members)}")
    if isinstance(join, str):
        raise ValueError(f"join takes a list of addresses: write join=[{join!r}]")  # noqa: TRY004
    settings = settings or NodeSettings()
    if election_timeout is not None:
        settings = _with_election_timeout(settings, election_timeout)
    if max_value_bytes is not None:
        limits = msgspec.structs.replace(settings.limits, max_value_bytes=max_value_bytes)
        settings = msgspec.structs.replace(settings, limits=limits)
    if admin_password is not None:
        if not admin_password.strip():
            raise ValueError("admin_password is empty: give a password, or None")
        settings = msgspec.structs.replace(settings, admin_password=admin_password.encode())
    peer_sockets = _sockets("listen_peer", listen_peer)
    admin_sockets = _sockets("listen_admin", listen_admin)
    addresses = {"listen_peer": listen_peer} if listen_peer else {f"members[{node}]": members[node]}
    if admin is not None:
        _check_admin_addresses(admin, join, members, members[node])
        addresses = {"admin": admin, "listen_admin": listen_admin or admin} | addresses
    else:
        _refuse_without_admin(
            join=join,
            admin_password=admin_password,
            serves_calls=serves_calls,
            listen_admin=listen_admin,
        )
    call_passwords = _call_passwords(call_password, settings, serves_calls=serves_calls)
    exposure = _exposure(addresses, tls, has_password=settings.admin_password is not None)
    if exposure and not insecure:
        raise ValueError(f"{exposure}, or allow it with insecure=True")
    founders = tuple(
        Member(NodeId(each), members[each]) for each in ([] if join else sorted(members))
    )
    return ServerConfig(
        node=NodeId(node),
        data_dir=str(Path(directory).absolute()),
        client_address=admin or "",
        peer_address=members[node],
        listen_client=admin_sockets,
        listen_peer=peer_sockets,
        members=founders,
        initialize=cluster,
        join=tuple(join),
        rejoins=admin is not None,
        settings=settings,
        tls=tls,
        exposure=exposure,
        is_embedded=True,
        call_passwords=call_passwords,
    )


def _call_passwords(
    given: str | Sequence[str] | None, settings: NodeSettings, *, serves_calls: bool
) -> tuple[bytes, ...]:
    """Returns the passwords in `call_password`, after checking that they restrict a client."""
    if given is None:
        return ()
    texts: list[object] = [given] if isinstance(given, str) else list(given)
    passwords = tuple(text.encode() for text in texts if isinstance(text, str))
    if len(passwords) < len(texts):
        raise ValueError("call_password takes a string, or a list of strings")
    if not passwords or not all(password.strip() for password in passwords):
        raise ValueError("call_password is empty: give a password, or None")
    if not serves_calls:
        raise ValueError("call_password is for a ClassClient: give serves_calls=True too")
    if settings.admin_password is None:
        raise ValueError(
            "call_password needs admin_password too: without it, every client is an operator"
        )
    if settings.admin_password in passwords:
        raise ValueError("call_password must differ from admin_password, which allows everything")
    return passwords


def _with_election_timeout(settings: NodeSettings, seconds: float) -> NodeSettings:
    if not MIN_ELECTION_TIMEOUT_S <= seconds <= MAX_ELECTION_TIMEOUT_S:
        raise ValueError(
            f"election_timeout is in seconds, from {MIN_ELECTION_TIMEOUT_S} to "
            f"{MAX_ELECTION_TIMEOUT_S}; got {seconds!r}"
        )
    timeout_us = round(seconds * 1e6)
    raft = msgspec.structs.replace(  # in the proportions of the defaults
        settings.raft,
        election_timeout_us=timeout_us,
        heartbeat_interval_us=timeout_us // 5,
        append_timeout_us=timeout_us // 2,
    )
    return msgspec.structs.replace(settings, raft=raft)


def _sockets(option: str, address: str | None) -> tuple[str, ...]:
    if address is None:
        return ()
    try:
        parse_address(address)
    except ValueError as error:
        raise ValueError(f"{option}: {error}") from None
    return (address,)


def _refuse_without_admin(**options: object) -> None:
    for option, value in options.items():
        if value:
            raise ValueError(f'{option} needs a port for operators: give admin="HOST:PORT" too')


def _check_admin_addresses(
    admin: str, join: Sequence[str], members: Mapping[int, str], own: str
) -> None:
    for option, address in (("admin", admin), *(("join", each) for each in join)):
        try:
            check_advertised_address(address)
        except ValueError as error:
            raise ValueError(f"{option}: {error}") from None
        if address in members.values():
            raise ValueError(
                f"{option}: {address} is in members, so it is a port for other nodes. The port for "
                "operators is another one"
            )
    if join and set(join) == {admin}:
        raise ValueError("join has only this node's own address: give the admin of a member")
    if is_loopback(admin) and not is_loopback(own):
        raise ValueError(
            f"admin: the other nodes cannot reach {admin}, and they need it to join and to pass on "
            f"an operator's commands. Use a port of {own.rpartition(':')[0]}"
        )


def _exposure(addresses: Mapping[str, str], tls: TlsSettings | None, *, has_password: bool) -> str:
    """Describes the protection that a node at these addresses lacks; empty if it lacks none."""
    remedies = {}
    if tls is None or tls.mode != "require":
        remedies["accepts plain text"] = "tls= in the mode `require` (see `quorate cert`)"
    has_login = has_password or (tls is not None and tls.authenticates_clients)
    if "admin" in addresses and not has_login:  # other nodes log in with their certificates
        remedies["asks for no login"] = "admin_password= or TlsSettings(authenticates_clients=True)"
    public = [f"{option}={each!r}" for option, each in addresses.items() if not is_loopback(each)]
    if not public or not remedies:
        return ""
    return (
        f"{public[0]} is reachable from other machines, and {' and '.join(remedies)}: give "
        f"{', and '.join(remedies.values())}"
    )
