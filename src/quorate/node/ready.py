"""The output of a turn: the I/O that the driver must perform on the node's behalf."""

from mypy_extensions import mypyc_attr

from quorate.kv.acl.users import Users
from quorate.node.backup_tasks import BackupTask
from quorate.node.calls.requests import RelayedCommand
from quorate.node.connections.connection import ReplySlot
from quorate.protocol.status import Quarantine
from quorate.replica.replica import ReplicaReady


@mypyc_attr(free_list_len=1)
class GatewayReady:
    """What the driver has to do for clients; each list is in order."""

    def __init__(self) -> None:
        self.replies: list[tuple[int, bytes]] = []
        """The replies and pushes to send, as (connection id, bytes)."""
        self.closing: list[int] = []
        """Connections to close when their replies are sent."""
        self.broken: list[int] = []
        """Connections to close after a protocol error, when their replies are sent. The client may
        still be sending."""
        self.evicted: list[int] = []
        """Connections to close immediately to free memory. The node has forgotten them."""
        self.killed: list[int] = []
        """Connections to close at once for another reason, such as `CLIENT KILL`."""
        self.relays: list[tuple[int, str, RelayedCommand]] = []
        """Commands to pass on to other members: (ticket, client address, command). Each needs
        `relay_answered`."""
        self.backup_tasks: tuple[BackupTask, ...] = ()
        """Backup file operations. Report the result of each with `backup_task_done`."""
        self.sleep_us = 0
        """How long to block the whole node before the replies are sent, for `DEBUG SLEEP`."""
        self.audit: tuple[str, ...] = ()
        """Lines for the node's log."""
        self.users: Users | None = None
        """The users to save for the next start, if they have changed."""
        self.answered: list[ReplySlot] | None = None
        """The answered requests, for `Meter.replies_sent`; None if there are none."""

    def log(self, *lines: str) -> None:
        """Adds lines for the node's log."""
        self.audit = (*self.audit, *lines)


@mypyc_attr(free_list_len=1)
class NodeReady:
    """What the driver has to do for other nodes, the disk and clients.

    `quarantine` is set if a quarantine has just started. The driver must save it for the next
    start.
    """

    def __init__(
        self, replica: ReplicaReady, clients: GatewayReady, quarantine: Quarantine | None
    ) -> None:
        self.replica = replica
        self.clients = clients
        self.quarantine = quarantine
