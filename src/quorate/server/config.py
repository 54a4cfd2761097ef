"""The startup options and environment of a node, whether it is a server or embedded."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Protocol

import msgspec

from quorate.archive.object_store import ObjectStore
from quorate.client.connection.access import Access
from quorate.node.settings import NodeSettings, repr_without
from quorate.protocol.addresses import is_loopback, parse_address
from quorate.raft.configuration import Member, NodeId
from quorate.replica.settings import NEVER
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.process import UNKNOWN_MEMORY, Memory, cgroup_limit
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.ports.listening import UnixSocketSettings, shown_address
from quorate.server.ports.node_tls import NodeTls
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE, segment_size_for

DEFAULT_ARCHIVE_PERIOD_S = 1.0
"""The time between two writes to the archive."""


class StartError(Exception):
    """The node cannot start; the text says what is wrong and what to do."""


class WrongDirectoryError(StartError, ValueError):
    """An application gave its embedded node the directory of another node or cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveSettings:
    """The options of an archive."""

    store: ObjectStore
    """The object store, with one directory per cluster."""
    hold_bytes: int = 0
    """How much of its log a node keeps for an archive that is behind."""
    keep_ms: int | None = None
    """How far back in time a restore must remain possible; None to keep everything."""
    period_s: float = DEFAULT_ARCHIVE_PERIOD_S
    """The time between two writes, unless a full piece is ready sooner."""


class NextStart(Protocol):
    """The options that a restart would use, as last read successfully. Implemented in `cli`."""

    tls: TlsSettings | None
    admin_password: bytes | None

    def find_problem(self, identity: Identity) -> str:
        """Reads the options again; returns why the node would not start with them, or "".

        It may block.
        """


class ServerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses, directory and settings of one node."""

    node: NodeId
    data_dir: str
    default_data_dir: str | None = None
    """The directory that the node would use if `data_dir` had not been chosen."""
    client_address: str
    """The `HOST:PORT` that clients connect to; for an embedded node, its optional admin address."""
    peer_address: str
    """The `HOST:PORT` that other nodes connect to."""
    listen_client: tuple[str, ...] = ()
    """The `HOST:PORT` addresses to listen on for clients; `client_address` if empty."""
    listen_peer: tuple[str, ...] = ()
    """The addresses to listen on for other nodes; `peer_address` if empty."""
    listen_http: tuple[str, ...] = ()
    """The addresses to listen on for HTTP; empty to disable HTTP."""
    unix_socket: UnixSocketSettings | None = None
    """An optional Unix socket for local clients."""
    members: tuple[Member, ...] = ()
    """All members of a new cluster, this one included. If the data directory exists, its log names
    the members, and this list only adds addresses to try."""
    initialize: str | None = None
    """The id of a new cluster, which this node helps to bootstrap if it has no data."""
    join: tuple[str, ...] = ()
    """Client addresses of nodes of an existing cluster, `HOST:PORT`. A node without data takes its
    cluster id from them."""
    rejoins: bool = False
    """Whether a node without data asks to be admitted to its cluster (`life.rejoining`)."""
    settings: NodeSettings = NodeSettings()
    tls: TlsSettings | None = None
    exposure: str = ""
    """The warning about ports that are open without protection; empty if none is."""
    archive: ArchiveSettings | None = None
    memory: Memory = UNKNOWN_MEMORY
    """The process's memory limit. `settings` are already scaled to fit it."""
    most_memory: Memory = UNKNOWN_MEMORY
    """The memory limit that would apply without the cgroup's limit."""
    config_file: str = ""
    """The file that options were read from; empty if there is none."""
    next_start: NextStart | None = None
    """Rereads the options; None if they did not come from a command line."""
    is_embedded: bool = False
    """Whether the node runs in an application. Advice then names keyword arguments, not flags."""
    call_passwords: tuple[bytes, ...] = ()
    """The passwords of clients that may only call an embedded node's class."""

    def __repr__(self) -> str:
        return repr_without(self, "call_passwords")

    @property
    def may_create(self) -> bool:
        """Whether the node may start on an empty or missing data directory."""
        return self.initialize is not None or bool(self.join)

    @property
    def client_kind(self) -> str:
        """The word that messages use for `client_address`."""
        return "admin" if self.is_embedded else "client"

    @property
    def client_sockets(self) -> tuple[str, ...]:
        return self.listen_client or tuple(filter(None, [self.client_address]))

    @property
    def peer_sockets(self) -> tuple[str, ...]:
        return self.listen_peer or (self.peer_address,)

    @property
    def ports(self) -> dict[str, tuple[str, ...]]:
        """The listen addresses of each kind of port."""
        return {"client": self.client_sockets, "peer": self.peer_sockets, "http": self.listen_http}

    @property
    def known_addresses(self) -> list[str]:
        """The addresses of nodes that the options name."""
        return [*self.join, *(member.peer_address for member in self.members)]

    @property
    def http_address(self) -> str:
        """Where others probably find the web console; empty if they cannot."""
        own = parse_address(self.client_address or self.peer_address)
        for text in self.listen_http:
            if (listened := parse_address(text)).is_wildcard:
                return shown_address((own.host, listened.port))
            if is_loopback(text) == is_loopback(self.peer_address):
                return text
        return ""

    def joining(self, servers: tuple[str, ...]) -> ServerConfig:
        """Returns a copy whose `join` begins with these client addresses."""
        return msgspec.structs.replace(self, join=tuple(dict.fromkeys((*servers, *self.join))))

    def access(self, tls: NodeTls | None) -> Access:
        """Returns the credentials for other nodes, with the password file's current content."""
        present = None if self.next_start is None else self.next_start.admin_password
        password = present or self.settings.admin_password
        return Access(password=password, tls=None if tls is None else tls.as_client())

    @property
    def segment_size(self) -> int:
        """The size of each new log segment, in bytes."""
        bound = self.settings.snapshots.max_raft_state
        return DEFAULT_SEGMENT_SIZE if bound == NEVER else segment_size_for(bound)


def check_identity(config: ServerConfig, identity: Identity) -> None:
    """Raises `StartError` if the options contradict the data directory."""
    _check_kind_of_data(config, identity)
    is_own = (identity.node, identity.cluster_id) == (config.node, config.initialize)
    if config.is_embedded and not is_own:
        raise WrongDirectoryError(
            f"{config.data_dir} belongs to node {identity.node} of cluster "
            f"{identity.cluster_id!r}: correct node= and cluster=, or give node {config.node} of "
            f"cluster {config.initialize!r} a directory of its own"
        )
    if identity.node != config.node:
        raise StartError(
            f"{config.data_dir} is the data directory of node {identity.node}, not of node "
            f"{config.node}: start that node here, or give this one its own directory"
        )
    if config.initialize not in {None, identity.cluster_id}:
        raise StartError(
            f"{config.data_dir} is the data directory of a node of cluster {identity.cluster_id}, "
            f"not of {config.initialize}: correct --initialize, or give the new cluster's node a "
            "directory of its own"
        )


def _check_kind_of_data(config: ServerConfig, identity: Identity) -> None:
    machine = identity.machine_name
    if machine and not config.is_embedded:
        raise StartError(
            f"{config.data_dir} holds the state of {machine}, and no keys: start the application "
            "that it belongs to, or give this server a directory of its own"
        )
    # A joining node's directory lists no members, and gets its machine name only just before the
    # first run.
    if config.is_embedded and not machine and (identity.members or identity.boot > 0):
        raise WrongDirectoryError(
            f"{config.data_dir} belongs to a key/value server: give this node its own directory"
        )


# --------------------------------------------------------------------- the environment


class OpenDisk(Protocol):
    """Opens a data directory for this process alone."""

    def __call__(self, path: str, *, create: bool) -> AbstractContextManager[Disk]:
        """Opens the directory until the context is left; `create` makes it if there is none."""
        ...


def _unchanged(_node: NodeId, address: str) -> str:
    return address


class ServerEnvironment(msgspec.Struct, frozen=True, kw_only=True):
    """A server's access to the disk, network and cgroups. The defaults are the real ones.

    `quorate torture` substitutes a disk that fails on command, and connections through proxies.
    """

    open_disk: OpenDisk = DirectoryDisk
    connect_address: Callable[[NodeId, str], str] = _unchanged
    """Takes a node and the address of one of its peers, `HOST:PORT`. Returns the address through
    which the node reaches that peer."""
    read_cgroup_limit: Callable[[], int | None] = cgroup_limit
    """Returns the current cgroup memory limit; None if there is no limit."""


REAL_ENVIRONMENT = ServerEnvironment()
