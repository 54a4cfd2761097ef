"""What a node asks of its driver."""

import msgspec

from quorate.kv.acl.users import Users
from quorate.node.backup_jobs import BackupJob
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.requests import RelayedCommand
from quorate.protocol.comparison_status import Quarantine
from quorate.replica.ready import ReplicaReady


class GatewayReady(msgspec.Struct):
    """What the driver has to do for clients; each list is in order.

    Attributes:
        replies: to send, with pushes among them: (connection id, bytes).
        closing: connections to close when their replies are sent.
        broken: connections to close when their replies are sent, although the client may still be
            sending, because it has broken the protocol.
        evicted: connections to close at once. The node has forgotten them.
        killed: connections to close at once for another reason, such as `CLIENT KILL`.
        relays: commands to pass on to other members: (ticket, client address, command). Each
            needs `relay_answered`.
        backup_jobs: work on the files of a backup. Each needs `backup_job_done`.
        sleep_us: how long to block the whole node before the replies are sent, for `DEBUG SLEEP`.
        audit: lines for the node's log.
        users: to save for the next start, if they have changed.
        answered: for `Meter.replies_sent`, if there are any and the driver measures.
    """

    replies: list[tuple[int, bytes]] = msgspec.field(default_factory=list)
    closing: list[int] = msgspec.field(default_factory=list)
    broken: list[int] = msgspec.field(default_factory=list)
    evicted: list[int] = msgspec.field(default_factory=list)
    killed: list[int] = msgspec.field(default_factory=list)
    relays: list[tuple[int, str, RelayedCommand]] = msgspec.field(default_factory=list)
    backup_jobs: tuple[BackupJob, ...] = ()
    sleep_us: int = 0
    audit: tuple[str, ...] = ()
    users: Users | None = None
    answered: list[ReplySlot] | None = None


class NodeReady(msgspec.Struct, frozen=True):
    """What the driver has to do, for other nodes and the disk, and for clients.

    A `quarantine` has just begun, and has to be saved for the next start.
    """

    replica: ReplicaReady
    clients: GatewayReady
    quarantine: Quarantine | None = None
