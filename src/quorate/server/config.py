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

DEFAULT_PERIOD_S = 1.0
"""The time between two writes of the writer."""


class StartError(Exception):
    """The node cannot start; the text says what is wrong and what to do."""


class ClusterExistsError(StartError):
    """The node has no data and was to found a cluster, but that cluster exists already.

    Attributes:
        servers: the client addresses of the members that were asked.
    """

    def __init__(self, text: str, servers: tuple[str, ...]) -> None:
        super().__init__(text)
        self.servers = servers


class WrongDirectoryError(StartError, ValueError):
    """A program has given its node the directory of another node or cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveSettings:
    """The options of an archive.

    Attributes:
        store: has a folder for each cluster.
        hold_bytes: how much of its log a node keeps for an archive that is behind.
        keep_ms: points in time of this age stay restorable; None to remove nothing.
        period_s: the time between two writes, unless a full piece is ready sooner.
    """

    store: ObjectStore
    hold_bytes: int = 0
    keep_ms: int | None = None
    period_s: float = DEFAULT_PERIOD_S


class NextStart(Protocol):
    """The options from the last reading of their files that succeeded.

    Attributes:
        tls: None for plain text.
        admin_password: None if there is none.
    """

    tls: TlsSettings | None
    admin_password: bytes | None

    def find_problem(self, identity: Identity) -> str:
        """Reads the options again; returns why the node would not start with them, or "".

        It may block.
        """


class ServerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses, directory and settings of one node.

    Attributes:
        node: the node's id.
        data_dir: the node's data directory.
        client_address: where clients connect to it, `HOST:PORT`; an embedded node serves only
            operators there, and may have none.
        peer_address: where other nodes connect to it, `HOST:PORT`.
        listen_client: where it listens for clients, each `HOST:PORT`; `client_address` if empty.
        listen_peer: where it listens for other nodes; `peer_address` if empty.
        listen_http: where it listens for HTTP; nowhere if empty.
        unix_socket: where it also listens for clients of its own machine; None for nowhere.
        members: all members of a new cluster, this one included. If the data directory exists, its
            log names the members, and this list only adds addresses to try.
        initialize: the id of a new cluster, which this node helps to found if it has no data.
        join: client addresses of nodes of an existing cluster, `HOST:PORT`. A node without data
            takes its cluster id from them.
        rejoins: a new cluster begins only with all members, and a node without data has itself
            admitted to a cluster that exists (`life.rejoining`).
        patience_s: without `rejoins`, how long a new cluster waits for members that do not answer.
        settings: limits and timeouts.
        tls: None for plain text.
        exposure: the warning about ports that are open without protection; empty if none is.
        archive: None for no archive.
        memory: how much the process may use; `settings` already fit into it.
        most_memory: how much it could use if its cgroup had no limit.
        config_file: the file that options were read from; empty if there is none.
        next_start: reads the options again; None if they come from no command line.
        is_embedded: whether the node runs inside a program. Advice then names that one's options.
    """

    node: NodeId
    data_dir: str
    client_address: str
    peer_address: str
    listen_client: tuple[str, ...] = ()
    listen_peer: tuple[str, ...] = ()
    listen_http: tuple[str, ...] = ()
    unix_socket: UnixSocketSettings | None = None
    members: tuple[Member, ...] = ()
    initialize: str | None = None
    join: tuple[str, ...] = ()
    rejoins: bool = False
    patience_s: float = 10.0
    settings: NodeSettings = NodeSettings()
    tls: TlsSettings | None = None
    exposure: str = ""
    archive: ArchiveSettings | None = None
    memory: Memory = UNKNOWN_MEMORY
    most_memory: Memory = UNKNOWN_MEMORY
    config_file: str = ""
    next_start: NextStart | None = None
    is_embedded: bool = False

    @property
    def client_kind(self) -> str:
        """What messages call `client_address`."""
        return "admin" if self.is_embedded else "client"

    @property
    def client_sockets(self) -> tuple[str, ...]:
        """Where the node listens for clients."""
        return self.listen_client or tuple(filter(None, [self.client_address]))

    @property
    def peer_sockets(self) -> tuple[str, ...]:
        """Where the node listens for other nodes."""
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


class OpenDisk(Protocol):
    """Opens a data directory for this process alone."""

    def __call__(self, path: str, *, create: bool) -> AbstractContextManager[Disk]:
        """Opens the directory until the context is left; `create` makes it if there is none."""
        ...


def _unchanged(_node: NodeId, address: str) -> str:
    return address


class ServerEnvironment(msgspec.Struct, frozen=True, kw_only=True):
    """The disk, the network and the cgroups of a server; by default the real ones.

    Attributes:
        open_disk: opens its data directory.
        connect_address: takes a node and the address of one of its peers, `HOST:PORT`. Returns the
            address through which the node reaches that peer.
        read_cgroup_limit: returns the present limit of its cgroups on memory; None for none.
    """

    open_disk: OpenDisk = DirectoryDisk
    connect_address: Callable[[NodeId, str], str] = _unchanged
    read_cgroup_limit: Callable[[], int | None] = cgroup_limit


REAL_ENVIRONMENT = ServerEnvironment()
