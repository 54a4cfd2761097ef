"""Builds a server's configuration from the options of `quorate serve`.

Invalid or contradictory options raise `ConfigError` before anything is written.

`--single`, or no options at all, starts a single-node cluster for trying Quorate out. Once any
other option or environment variable is set, those defaults require an explicit `--single`.
Otherwise a node that was meant to join a cluster could bootstrap an empty one by mistake.
"""

import contextlib
import logging
import os
import secrets
from collections.abc import Container, Mapping, Sequence
from pathlib import Path
from typing import Any

import click
import msgspec

from quorate.cli.common.node_options import (
    ConfigError,
    check_new_cluster,
    check_own_address,
    check_path,
    parse_members,
    read_address,
    read_addresses,
    unix_socket_settings,
)
from quorate.cli.common.parameters import variables_of
from quorate.client.connection.access import password_in_variable, read_password
from quorate.kv.data.keyspace import DEFAULT_MAX_VALUE_BYTES
from quorate.node.limits import NodeLimits
from quorate.node.memory_plan import LEAST_MEMORY_BYTES, MemoryPlan
from quorate.node.settings import NodeSettings
from quorate.protocol.addresses import DEFAULT_HOST, DEFAULT_SERVERS, is_loopback, parse_address
from quorate.raft.configuration import Member, NodeId
from quorate.raft.settings import SPARE_DELAY_US, Settings
from quorate.replica.settings import SnapshotSettings
from quorate.runtime.files.directories import make_ignored_directory
from quorate.runtime.files.system_errors import directory_name_problem
from quorate.runtime.net.local_ports import is_free
from quorate.runtime.process import Memory, cgroup_limit, find_memory_without_cgroup, within_cgroup
from quorate.runtime.stores.location import open_store
from quorate.runtime.tls_settings import TlsMode, TlsSettings
from quorate.server.config import ArchiveSettings, ServerConfig
from quorate.server.ports.listening import UnixSocketSettings
from quorate.storage.errors import StorageError
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME
from quorate.storage.identity import decode_identity

ADMIN_PASSWORD_VARIABLE = "QUORATE_ADMIN_PASSWORD"  # noqa: S105 - its name
DEFAULT_ARCHIVE_HOLD_BYTES = 128 * 1024 * 1024
_DEBUG_SLEEP_US = 60_000_000

_SINGLE_DIRECTORY = "quorate-node"
_SINGLE_PEER_ADDRESS = f"{DEFAULT_HOST}:8001"
_SINGLE_HTTP_PORT = 9001

log = logging.getLogger("quorate")


class ServeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The merged options from the command line, the environment and the configuration file."""

    id: int
    data_dir: str
    default_data_dir: str | None
    client: str | None
    peer: str | None
    listen_client: tuple[str, ...]
    listen_peer: tuple[str, ...]
    listen_http: tuple[str, ...]
    unix_socket: str | None
    unix_socket_permissions: str | None
    members: tuple[str, ...]
    initialize: str | None
    join: tuple[str, ...]
    rejoin: bool
    insecure: bool
    tls_dir: str | None
    tls_ca: str | None
    tls_cert: str | None
    tls_key: str | None
    tls_crl: str | None
    tls_public_cert: str | None
    tls_public_key: str | None
    tls_mode: TlsMode | None
    tls_auth_clients: bool
    admin_password_file: str | None
    reset_admin: bool
    election_timeout_ms: int
    heartbeat_ms: int
    command_timeout_s: float
    sentinel_name: str | None
    extended_redis_compatibility: bool
    cluster_enabled: bool
    keep_level: bool
    shed_with_loading: bool
    max_connections: int
    max_key_bytes: int
    max_value_bytes: int
    max_spool_bytes: int
    memory: int | None
    maxmemory: int | None
    max_raft_state: int
    archive: str | None
    archive_hold: int
    archive_keep_days: int | None
    archive_period_s: float
    enable_debug_command: bool


def server_config(options: ServeOptions) -> ServerConfig:
    if problem := directory_name_problem(options.data_dir):
        raise ConfigError(f"--data-dir: {problem}")
    members = parse_members(options.members)
    if options.join and (options.initialize is not None or members):
        raise ConfigError(
            "--join is for an existing cluster, which tells the node its members: remove "
            "--initialize and --member"
        )
    if options.initialize is not None:
        check_new_cluster(options.initialize, members)
    elif options.rejoin:
        raise ConfigError(
            "--rejoin needs the cluster's id and its members: give --initialize and a --member for "
            "each, or remove --rejoin"
        )
    join = tuple(read_addresses(options.join, "--join"))
    if options.rejoin:
        join = tuple(member.client_address for member in members if member.id != options.id)
    client, peer = _own_addresses(options, members)
    if client == peer:
        raise ConfigError(
            f"this node's client and peer address are both {client}: give them different ports"
        )
    if options.join:
        check_own_address(client, "--client")
        check_own_address(peer, "--peer")
    listen_client = tuple(read_addresses(options.listen_client, "--listen-client"))
    listen_peer = tuple(read_addresses(options.listen_peer, "--listen-peer"))
    listen_http = tuple(read_addresses(options.listen_http, "--listen-http"))
    _check_listens_apart(listen_client or (client,), listen_peer or (peer,))
    tls, password = _tls_settings(options), _admin_password(options)
    public = (
        _public_address("client", client, listen_client)
        or _public_address("peer", peer, listen_peer)
        or (_public_address("http", "", listen_http) if listen_http else "")
    )
    exposure = _check_exposure(public, tls, password, is_allowed=options.insecure)
    return ServerConfig(
        node=NodeId(options.id),
        data_dir=options.data_dir,
        default_data_dir=options.default_data_dir,
        client_address=client,
        peer_address=peer,
        listen_client=listen_client,
        listen_peer=listen_peer,
        listen_http=listen_http,
        unix_socket=_unix_socket(options),
        members=members,
        initialize=options.initialize,
        join=join,
        rejoins=options.rejoin,
        tls=tls,
        exposure=exposure,
        archive=_archive_settings(options),
        settings=NodeSettings(
            raft=_raft_settings(options),
            snapshots=SnapshotSettings(max_raft_state=options.max_raft_state),
            limits=NodeLimits(
                command_timeout_us=round(options.command_timeout_s * 1_000_000),
                sheds_with_loading=options.shed_with_loading,
                max_connections=options.max_connections,
                max_key_bytes=options.max_key_bytes,
                max_value_bytes=min(options.max_value_bytes, DEFAULT_MAX_VALUE_BYTES),
                max_large_value_bytes=options.max_value_bytes,
                node_spool_bytes=options.max_spool_bytes,
                debug_sleep_us=_DEBUG_SLEEP_US if options.enable_debug_command else 0,
            ),
            sentinel_name=options.sentinel_name,
            is_named_redis=options.extended_redis_compatibility,
            is_cluster_enabled=options.cluster_enabled,
            max_memory=options.maxmemory,
            admin_password=password,
            resets_admin=options.reset_admin,
            keeps_level=options.keep_level,
        ),
    )


# ---------------------------------------------------------------------- memory


def fitted_server_config(options: ServeOptions, *, given: Container[str]) -> ServerConfig:
    """Makes the configuration, with limits that the node's memory allows.

    `given` names the options that the operator has set; they are not lowered.
    """
    most = _most_memory(options)
    memory = within_cgroup(most, cgroup_limit()) if options.memory is None else most
    plan = MemoryPlan(memory.size)
    lowered = {
        name: min(plan.log_bytes, getattr(options, name))
        for name in ("max_raft_state", "archive_hold")
        if name not in given
    }
    config = server_config(msgspec.structs.replace(options, **lowered))
    return msgspec.structs.replace(
        config, memory=memory, most_memory=most, settings=plan.fit(config.settings, given)
    )


def _most_memory(options: ServeOptions) -> Memory:
    if options.memory is None:
        here = sum(is_loopback(member.peer_address) for member in parse_members(options.members))
        return find_memory_without_cgroup(max(1, here))
    if options.memory < LEAST_MEMORY_BYTES:
        raise ConfigError(f"--memory: a node needs at least {LEAST_MEMORY_BYTES // 2**20}MiB")
    return Memory(options.memory, "--memory")


# ---------------------------------------------------------------------- addresses


def _own_addresses(options: ServeOptions, members: tuple[Member, ...]) -> tuple[str, str]:
    """Returns this node's client and peer address, by default from its --member."""
    if not members:
        if options.client is None or options.peer is None:
            raise ConfigError(
                "this node's addresses are missing: give --client and --peer, or a --member for "
                "each member"
            )
        return read_address(options.client, "--client"), read_address(options.peer, "--peer")
    mine = next((member for member in members if member.id == options.id), None)
    if mine is None:
        known = ", ".join(str(member.id) for member in members)
        raise ConfigError(
            f"node {options.id} is not among the members ({known}): add a --member for it, or "
            "correct --id"
        )
    for name, given, known in (
        ("--client", options.client, mine.client_address),
        ("--peer", options.peer, mine.peer_address),
    ):
        if given is not None and read_address(given, name) != known:
            raise ConfigError(
                f"{name} {given} contradicts the --member of node {options.id}, which has {known}: "
                f"correct one of them, or remove {name}"
            )
    return mine.client_address, mine.peer_address


def _check_listens_apart(client: Sequence[str], peer: Sequence[str]) -> None:
    """Rejects a port that would serve both clients and other nodes."""
    for for_clients in map(parse_address, client):
        for for_peers in map(parse_address, peer):
            is_same = for_clients.host == for_peers.host
            includes_other = for_clients.is_wildcard or for_peers.is_wildcard
            if for_clients.port == for_peers.port and (is_same or includes_other):
                raise ConfigError(
                    f"this node cannot listen on port {for_peers.port} for both clients and other "
                    "nodes: give --listen-client and --listen-peer different ports"
                )


def _public_address(kind: str, own: str, listened: Sequence[str]) -> str:
    """Returns an option with an address that other machines reach; empty if there is none."""
    option = f"--listen-{kind}" if listened else f"--{kind}"
    return next((f"{option} {one}" for one in listened or (own,) if not is_loopback(one)), "")


def _unix_socket(options: ServeOptions) -> UnixSocketSettings | None:
    settings = unix_socket_settings(options.unix_socket, options.unix_socket_permissions)
    data_dir = os.path.realpath(options.data_dir)
    if settings is not None and Path(os.path.realpath(settings.path)).is_relative_to(data_dir):
        raise ConfigError(
            "--unix-socket: the data directory is for the node's own files: choose a path outside "
            "it, such as /run/quorate/quorate.sock"
        )
    return settings


# ---------------------------------------------------------------------- security


def _check_exposure(
    public: str, tls: TlsSettings | None, password: bytes | None, *, is_allowed: bool
) -> str:
    """Returns which protection a public address lacks, or raises if that is not allowed."""
    remedies = {}
    if tls is None:
        remedies["has no TLS"] = "--tls-dir (see `quorate cert`)"
    elif tls.mode != "require":
        remedies["accepts plain text"] = "--tls-mode require"
    if password is None:
        remedies["was given no password"] = "--admin-password-file"
    if not public or not remedies:
        return ""
    exposure = (
        f"{public} is reachable from other machines, and this node {' and '.join(remedies)}: "
        f"give it {' and '.join(remedies.values())}"
    )
    if not is_allowed:
        raise ConfigError(f"{exposure}, use a loopback address, or allow it with --insecure")
    return exposure


def _tls_settings(options: ServeOptions) -> TlsSettings | None:
    needed = {"--tls-ca": options.tls_ca, "--tls-cert": options.tls_cert}
    paths = {
        **needed,
        "--tls-key": options.tls_key,
        "--tls-dir": options.tls_dir,
        "--tls-crl": options.tls_crl,
        "--tls-public-cert": options.tls_public_cert,
        "--tls-public-key": options.tls_public_key,
    }
    for option, path in paths.items():
        if path is not None:
            check_path(option, path)
    if not any((*paths.values(), options.tls_mode, options.tls_auth_clients)):
        return None
    missing = [option for option, path in needed.items() if path is None]
    if missing and options.tls_dir is None:
        missing += ["--tls-key"] if options.tls_key is None else []
        reason = ": the nodes need certificates for each other" if options.tls_public_cert else ""
        raise ConfigError(f"TLS needs {' and '.join(missing)} too, or --tls-dir{reason}")
    if options.tls_public_key is not None and options.tls_public_cert is None:
        raise ConfigError("--tls-public-key needs --tls-public-cert too")
    return TlsSettings(
        directory=options.tls_dir,
        ca=options.tls_ca,
        cert=options.tls_cert,
        key=options.tls_key,
        crl=options.tls_crl,
        mode=options.tls_mode or "require",
        authenticates_clients=options.tls_auth_clients,
        public_cert=options.tls_public_cert,
        public_key=options.tls_public_key,
    )


def _admin_password(options: ServeOptions) -> bytes | None:
    if options.admin_password_file is not None:
        check_path("--admin-password-file", options.admin_password_file)
        try:
            return read_password(Path(options.admin_password_file))
        except ValueError as error:
            raise ConfigError(f"--admin-password-file: {error}") from error
    source = ADMIN_PASSWORD_VARIABLE
    if source not in os.environ:
        if options.reset_admin:
            raise ConfigError(
                f"--reset-admin needs the new password: give --admin-password-file, or set {source}"
            )
        return None
    password = password_in_variable(source) or b""
    if not password.strip() or b"\n" in password:
        raise ConfigError(f"{source} has to hold the password: one line that is not empty")
    return password


# ---------------------------------------------------------------------- Raft


def _raft_settings(options: ServeOptions) -> Settings:
    if options.heartbeat_ms >= options.election_timeout_ms:
        raise ConfigError(
            f"a heartbeat every {options.heartbeat_ms} ms comes too late for an election timeout "
            f"of {options.election_timeout_ms} ms: make --heartbeat-ms much smaller than "
            "--election-timeout-ms"
        )
    election_timeout_us = options.election_timeout_ms * 1000
    return Settings(
        election_timeout_us=election_timeout_us,
        heartbeat_interval_us=options.heartbeat_ms * 1000,
        # As in the defaults, an unanswered AppendEntries is retried well before an election.
        append_timeout_us=election_timeout_us // 2,
        spare_delay_us=SPARE_DELAY_US,
        max_held_bytes=0 if options.archive is None else options.archive_hold,
    )


def _archive_settings(options: ServeOptions) -> ArchiveSettings | None:
    days = options.archive_keep_days
    if options.archive is None:
        if days is not None:
            raise ConfigError("--archive-keep-days is for an archive: give --archive, or remove it")
        return None
    try:
        store = open_store(options.archive)
    except ValueError as error:
        raise ConfigError(f"--archive: {error}") from error
    return ArchiveSettings(
        store=store,
        hold_bytes=options.archive_hold,
        keep_ms=None if days is None else days * 86_400_000,
        period_s=options.archive_period_s,
    )


# ---------------------------------------------------------------------- --single


def has_variables(command: click.Command) -> bool:
    """Whether any of the command's environment variables is set, even to an empty string."""
    names = [name for option in command.params for name in variables_of(option)]
    return any(name in os.environ for name in (*names, ADMIN_PASSWORD_VARIABLE))


def with_single_defaults(given: Mapping[str, Any]) -> dict[str, Any]:
    """Fills in the `--single` defaults. Rejects options or data of a multi-node cluster."""
    if given["members"] or given["join"] or given["rejoin"]:
        raise ConfigError(
            "--single is a cluster of one node: remove it, or --member, --join and --rejoin"
        )
    node = given["id"] or 1
    data_dir = _SINGLE_DIRECTORY if given["data_dir"] is None else given["data_dir"]
    client = read_address(given["client"] or DEFAULT_SERVERS[0], "--client")
    peer = read_address(given["peer"] or _SINGLE_PEER_ADDRESS, "--peer")
    options = {**given, "id": node, "data_dir": data_dir, "members": [f"{node}={peer},{client}"]}
    identity = Path(data_dir, IDENTITY_NAME)
    if os.path.lexists(identity):
        _check_began_alone(identity)
    elif given["initialize"] is None:
        options["initialize"] = f"local-{secrets.token_hex(4)}"
    if not given["listen_http"] and is_free(_SINGLE_HTTP_PORT):
        options["listen_http"] = [f"{DEFAULT_HOST}:{_SINGLE_HTTP_PORT}"]
    return options


def _check_began_alone(path: Path) -> None:
    with contextlib.suppress(OSError, StorageError):  # the start reports these, with advice
        identity = decode_identity(path.read_bytes(), str(path))
        if len(identity.members) != 1:
            raise ConfigError(
                f"{path.parent} belongs to node {identity.node} of cluster {identity.cluster_id}, "
                "which has other nodes: give its --id and addresses in place of --single"
            )


def prepare_single_node(config: ServerConfig) -> None:
    """Logs what was chosen, and makes the default directory."""
    log.info(
        "this is a cluster of one node, with no failover (`quorate up` runs three): clients "
        "connect to %s, and the data is in %s",
        config.client_address,
        Path(config.data_dir).absolute(),
    )
    if config.data_dir == _SINGLE_DIRECTORY:
        make_ignored_directory(Path(_SINGLE_DIRECTORY))
