"""Proposes this node's administrator password (`known_users`) until the cluster has it."""

from quorate.kv.formats.entries import encode_request
from quorate.node.auth.known_users import KnownUsers
from quorate.node.connections.connection import ReplySlot
from quorate.node.limits import NodeLimits
from quorate.node.requests.pending import PendingRequests
from quorate.protocol.levels import Since
from quorate.wire.resp_reply import OK


class AdminSetter:
    """Submits the change as a write that belongs to no connected client."""

    def __init__(self, known: KnownUsers, pending: PendingRequests, limits: NodeLimits) -> None:
        self._known = known
        self._pending = pending
        self._limits = limits
        self._slot: ReplySlot | None = None
        self._next_at = 0

    def advance(self, now: int, *, level: int, can_submit: bool) -> list[str]:
        """Proposes `admin_change` if it is due; returns lines for the node's log."""
        change, slot = self._known.admin_change, self._slot
        assert change is not None
        if level < Since.USERS:
            # Commands of this level name no user. The password must not overtake them.
            self._next_at = now + self._limits.command_timeout_us
        elif slot is not None and slot.reply is not None:
            self._slot = None
            if slot.reply == OK:
                self._known.mark_admin_set()
        elif slot is None and can_submit and now >= self._next_at:
            self._next_at = now + self._limits.command_timeout_us
            self._slot = self._pending.add_own(encode_request(change), now)
            what = (
                "with all permissions (--reset-admin)" if change.resets else "in case it has none"
            )
            return [f"this node proposes its password for the user default, {what}"]
        return []
