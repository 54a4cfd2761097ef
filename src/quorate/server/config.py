"""How a node is started, as a server or inside a program."""

import msgspec

from quorate.client.connection.access import Access
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import Member, NodeId
from quorate.replica.settings import NEVER
from quorate.runtime.tls_settings import TlsSettings
from quorate.server.archiving.settings import ArchiveSettings
from quorate.server.errors import StartError
from quorate.server.file_checks.next_start import NextStart
from quorate.server.ports.node_tls import NodeTls
from quorate.server.process.memory import UNKNOWN_MEMORY, Memory
from quorate.storage.identity import Identity
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE, segment_size_for


class ServerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses, directory and settings of one node.

    Attributes:
        node: its id.
        data_dir: its data directory.
        client_address: where clients connect to it, `HOST:PORT`; empty for an embedded node.
        peer_address: where other servers connect to it, `HOST:PORT`.
        listen_client: where it listens for clients, each `HOST:PORT`; `client_address` if empty.
        listen_peer: where it listens for other servers; `peer_address` if empty.
        listen_http: where it listens for HTTP; nowhere if empty.
        members: all members of a new cluster, this one included. If the data directory exists, its
            log names the members, and these only add addresses at which they may be.
        initialize: the id of a new cluster, of which this node is made a member if it has no data.
        join: client addresses of nodes of an existing cluster, `HOST:PORT`. This node is made one
            of that cluster if it has no data.
        rejoins: a new cluster begins only with all members, and the server ends with
            `ClusterExistsError` whenever the cluster turns out to exist without it.
            `cli.serve.rejoining` does the rest.
        settings: limits and timeouts.
        tls: None for plain text.
        exposure: what other machines can reach without protection, for a warning; empty if nothing.
        archive: None for no archive.
        memory: what the process may use; `settings` are within that.
        next_start: reads the options again; None if they come from no command line.
    """

    node: NodeId
    data_dir: str
    client_address: str
    peer_address: str
    listen_client: tuple[str, ...] = ()
    listen_peer: tuple[str, ...] = ()
    listen_http: tuple[str, ...] = ()
    members: tuple[Member, ...] = ()
    initialize: str | None = None
    join: tuple[str, ...] = ()
    rejoins: bool = False
    settings: NodeSettings = NodeSettings()
    tls: TlsSettings | None = None
    exposure: str = ""
    archive: ArchiveSettings | None = None
    memory: Memory = UNKNOWN_MEMORY
    next_start: NextStart | None = None

    @property
    def is_embedded(self) -> bool:
        """Whether the node runs inside a program, without a port for clients."""
        return not self.client_address

    def access(self, tls: NodeTls | None) -> Access:
        """Returns how this node logs in at other nodes, with the password that its file has now."""
        present = None if self.next_start is None else self.next_start.admin_password
        password = present or self.settings.admin_password
        return Access(password=password, tls=None if tls is None else tls.as_client())

    @property
    def segment_size(self) -> int:
        """Bytes of each new segment of the log."""
        bound = self.settings.snapshots.max_raft_state
        return DEFAULT_SEGMENT_SIZE if bound == NEVER else segment_size_for(bound)


def check_identity(config: ServerConfig, identity: Identity) -> None:
    """Raises `StartError` if the options contradict the data directory."""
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
