"""Decides when idle subscribers get a new position, without asking for it.

A subscriber can resume only on a node whose `History` reaches back to its position. Histories lose
their beginning in two ways, and the node sees both coming:

- New messages displace old ones. Positions are renewed long before that.
- A restarted node has only the messages since its snapshot. So positions are renewed after each
  snapshot of this node, and whenever another node may have restarted.
"""

from typing import Final

from quorate.kv.data.events.subscribers import position_before
from quorate.node.features.pubsub.history import History

MIN_INTERVAL_US: Final = 1_000_000
_HISTORY_FRACTION: Final = 8
"""Messages of this fraction of the history cause a renewal. The rest is left for the move."""


class RenewalSchedule:
    """It needs no deadline: where subscribers are idle, one of them still sends heartbeats."""

    def __init__(self, history: History, kept_bytes: int) -> None:
        self._history = history
        self._step_bytes = max(1, kept_bytes // _HISTORY_FRACTION)
        self._position = 0
        self._added_bytes = 0
        self._not_before = 0

    def take_due(self, start_index: int, now: int) -> bool:
        """Returns whether to renew all positions. A history may start behind `start_index`."""
        history = self._history
        is_due = now >= self._not_before and (
            history.added_bytes - self._added_bytes >= self._step_bytes
            or self._position < position_before(start_index + 1) <= history.position
        )
        if is_due:
            self._position, self._added_bytes = history.position, history.added_bytes
            self._not_before = now + MIN_INTERVAL_US
        return is_due
