"""Records why a node cannot serve its data, and handles the request to heal the node."""

from quorate.kv.errors import RefusedError, printable
from quorate.protocol.status import Quarantine

UNCONFIRMED = "unconfirmed"
BEHIND = "behind"
_NOT_REMOVED = "not now: this node has not learned that it was removed from the cluster"


class ServingState:
    """What keeps one node from serving. Only the node's parts set the attributes."""

    def __init__(self, data_id: str) -> None:
        self.quarantine: Quarantine | None = None
        """Why the node's state may be wrong; None if nothing suggests that."""
        self.was_removed = False
        """Whether the node was permanently removed from the cluster."""
        self.is_unconfirmed = False
        """Whether reads through this node time out."""
        self.is_far_behind = False
        """Whether the node lacks entries that a majority applied long ago; see `replica.pace`."""
        self.is_healing_requested = False
        """Whether the driver must stop the node and move its files aside."""
        self._data_id = data_id

    @property
    def reason_not_to_serve(self) -> str:
        """Why the node cannot serve, as `NodeStatus` reports it; empty if it can."""
        if self.quarantine is not None:
            return "quarantined"
        if self.was_removed:
            return "removed"
        if self.is_unconfirmed:
            return UNCONFIRMED
        return BEHIND if self.is_far_behind else ""

    def request_healing(self, data_id: bytes) -> None:
        """Executes `QUORATE.MEMBER HEAL`, or raises `RefusedError`."""
        if data_id != self._data_id.encode():
            raise RefusedError(f"this node does not have the data '{printable(data_id)}'")
        if not self.was_removed:  # until then the cluster may need its log and its vote
            raise RefusedError(_NOT_REMOVED, code="TRYAGAIN")
        self.is_healing_requested = True
