"""`QUORATE.MEMBER HEAL data-id`: the order to a removed node to begin again without data."""

from quorate.kv.errors import CommandError
from quorate.node.requests import printable

NOT_REMOVED = "not now: this node has not learned that it was removed from the cluster"


class Healing:
    """Decides whether this node obeys.

    Args:
        data_id: of its data directory.

    Attributes:
        was_removed: whether it was removed from the cluster for good; set by the node.
        is_ordered: whether the driver has to end it, and to set its files aside; read-only.
    """

    def __init__(self, data_id: str) -> None:
        self.was_removed = False
        self.is_ordered = False
        self._data_id = data_id

    def order(self, arguments: list[bytes]) -> None:
        """Takes in the order with the arguments after `HEAL`, or raises `CommandError`."""
        if len(arguments) != 1:
            raise CommandError("syntax: QUORATE.MEMBER HEAL data-id")
        if arguments[0] != self._data_id.encode():
            raise CommandError(f"this node does not have the data '{printable(arguments[0])}'")
        if not self.was_removed:  # until then the cluster may need its log and its vote
            raise CommandError(NOT_REMOVED, code="TRYAGAIN")
        self.is_ordered = True
