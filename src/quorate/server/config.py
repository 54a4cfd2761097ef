"""How a node is started, as a server or inside a program: its options and its environment."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Protocol

import msgspec

from quorate.archive.object_store import ObjectStore
from quorate.client.connection.access import Access
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import Member, NodeId
from quorate.replica.settings import NEVER
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.process import UNKNOWN_MEMORY, Memory, cgroup_limit
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.ports.listening import UnixSocketSettings
from quorate.server.ports.node_tls import NodeTls
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE, segment_size_for

DEFAULT_ARCHIVE_PERIOD_S = 1.0
"""The time between two writes to the archive."""


class StartError(Exception):
    """The node cannot start; the text says what is wrong and what to do."""


class WrongDirectoryError(StartError, ValueError):
    """A program has given its node the directory of another node or cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveSettings:
    """The options of an archive."""

    store: ObjectStore
    """Has a folder for each cluster."""
    hold_bytes: int = 0
    """How much of its log a node keeps for an archive that is behind."""
    keep_ms: int | None = None
    """Points in time of this age stay restorable; None to remove nothing."""
    period_s: float = DEFAULT_ARCHIVE_PERIOD_S
    """The time between two writes, unless a full piece is ready sooner."""


class NextStart(Protocol):
    """The options of the next start, as last read without error. `cli` implements it."""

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
    client_address: str
    """Where clients connect to it, `HOST:PORT`; an embedded node serves only operators there, and
    may have none."""
    peer_address: str
    """Where other nodes connect to it, `HOST:PORT`."""
    listen_client: tuple[str, ...] = ()
    """Where it listens for clients, each `HOST:PORT`; `client_address` if empty."""
    listen_peer: tuple[str, ...] = ()
    """Where it listens for other nodes; `peer_address` if empty."""
    listen_http: tuple[str, ...] = ()
    """Where it listens for HTTP; nowhere if empty."""
    unix_socket: UnixSocketSettings | None = None
    """Where it also listens for clients of its own machine; None for nowhere."""
    members: tuple[Member, ...] = ()
    """All members of a new cluster, this one included. If the data directory exists, its log names
    the members, and this list only adds addresses to try."""
    initialize: str | None = None
    """The id of a new cluster, which this node helps to found if it has no data."""
    join: tuple[str, ...] = ()
    """Client addresses of nodes of an existing cluster, `HOST:PORT`. A node without data takes its
    cluster id from them."""
    rejoins: bool = False
    """A new cluster begins only with all members, and a node without data asks for admission to a
    cluster that exists (`life.rejoining`)."""
    patience_s: float = 10.0
    """Without `rejoins`, how long a new cluster waits for members that do not answer."""
    settings: NodeSettings = NodeSettings()
    tls: TlsSettings | None = None
    exposure: str = ""
    """The warning about ports that are open without protection; empty if none is."""
    archive: ArchiveSettings | None = None
    memory: Memory = UNKNOWN_MEMORY
    """How much the process may use; `settings` already fit into it."""
    most_memory: Memory = UNKNOWN_MEMORY
    """How much it could use if its cgroup had no limit."""
    config_file: str = ""
    """The file that options were read from; empty if there is none."""
    next_start: NextStart | None = None
    """Reads the options again; None if they come from no command line."""
    is_embedded: bool = False
    """Whether the node runs inside a program. Advice then names keywords instead of flags."""

    @property
    def may_create(self) -> bool:
        """Whether the node begins without data if its directory has none."""
        return self.initialize is not None or bool(self.join)

    @property
    def client_kind(self) -> str:
        """What messages call `client_address`."""
        return "admin" if self.is_embedded else "client"

    @property
    def client_sockets(self) -> tuple[str, ...]:
        return self.listen_client or tuple(filter(None, [self.client_address]))

    @property
    def peer_sockets(self) -> tuple[str, ...]:
        return self.listen_peer or (self.peer_address,)

    def joining(self, servers: tuple[str, ...]) -> "ServerConfig":
        """Returns a copy whose `join` begins with these client addresses."""
        return msgspec.structs.replace(self, join=tuple(dict.fromkeys((*servers, *self.join))))

    def access(self, tls: NodeTls | None) -> Access:
        """Returns this node's login at other nodes, with the password that is in its file now."""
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
            f"{config.data_dir} holds the state of {machine}, and no keys: start the program that "
            "it belongs to, or give this server a directory of its own"
        )
    # The directory of a joining node has no members, and is marked just before its first run.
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
    """The disk, the network and the cgroups of a server; by default the real ones.

    `quorate torture` gives a server a disk that fails on command, and connections through proxies.
    """

    open_disk: OpenDisk = DirectoryDisk
    connect_address: Callable[[NodeId, str], str] = _unchanged
    """Takes a node and the address of one of its peers, `HOST:PORT`. Returns the address through
    which the node reaches that peer."""
    read_cgroup_limit: Callable[[], int | None] = cgroup_limit
    """Returns the present limit of its cgroups on memory; None for none."""


REAL_ENVIRONMENT = ServerEnvironment()
