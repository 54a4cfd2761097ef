"""Fits the process's limit on open files and the limit on clients to each other."""

import logging
import resource

import msgspec

from quorate.node.cluster.peer_admission import MAX_NON_MEMBER_PEERS, MAX_PENDING_HANDSHAKES
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import MAX_MEMBERS
from quorate.server.ports.limits import MAX_TLS_HANDSHAKES, handshake_limit, http_connection_limit

FILES_PER_PEER = 3
"""One connection in each direction, and a second attempt at another address."""
OWN_FILES = 32
"""The log and its next segments, snapshots, listening sockets, the event loop."""
OTHER_FILES = (
    FILES_PER_PEER * (MAX_MEMBERS + MAX_NON_MEMBER_PEERS) + MAX_PENDING_HANDSHAKES + OWN_FILES
)
"""Open files besides those of clients, in the largest cluster."""
FILES_PER_HTTP_CONNECTION = 3
"""Its own socket, the socket of a pending handshake, and one to a node that is being added."""

log = logging.getLogger("quorate")


def fit_open_files(
    settings: NodeSettings, *, tls_ports: int = 0, has_http: bool = False
) -> NodeSettings:
    """Raises this process's limit on open files, or else lowers the limit on clients.

    Otherwise clients could take the last file descriptor, which the log needs for its next segment
    or a peer for its connection. If very few files may be open, half of them are for clients: the
    rest is enough for the peers of a small cluster.
    """
    limits = settings.limits
    http_files = FILES_PER_HTTP_CONNECTION * http_connection_limit() if has_http else 0
    wanted = limits.max_connections + OTHER_FILES + http_files + tls_ports * MAX_TLS_HANDSHAKES
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return settings
    allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    free = allowed - http_files - tls_ports * handshake_limit()
    connections = max(free - OTHER_FILES, free // 2)
    if connections >= limits.max_connections:
        return settings
    log.warning(
        "at most %d clients may connect, not %d: this process may open only %d files. Raise "
        "that limit (`ulimit -Hn`, LimitNOFILE= in a unit file)",
        connections,
        limits.max_connections,
        allowed,
    )
    limits = msgspec.structs.replace(limits, max_connections=connections)
    return msgspec.structs.replace(settings, limits=limits)
