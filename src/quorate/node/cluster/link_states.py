"""The state of a node's connections to the other members, and how often they were lost."""

from collections import deque

from quorate.protocol.status import LINK_NOT_MADE, LinkStatus

LOSS_WINDOW_US = 600_000_000
"""How long the loss of a connection is remembered."""
MAX_LOSSES = 1000


class _LinkState:
    def __init__(self) -> None:
        self.error = LINK_NOT_MADE  # empty while it is up
        self.is_refused = False
        self.lost_at: deque[int] = deque(maxlen=MAX_LOSSES)


class LinkStates:
    """The connections over which one node sends."""

    def __init__(self) -> None:
        self._links: dict[int, _LinkState] = {}

    def note_made(self, peer: int) -> None:
        """Records a new connection."""
        link = self._links.setdefault(peer, _LinkState())
        link.error, link.is_refused = "", False

    def note_failure(self, peer: int, error: str, now: int, *, is_refused: bool) -> None:
        """Records that a connection was lost, or that an attempt to open one has failed."""
        link = self._links.setdefault(peer, _LinkState())
        if not link.error and not is_refused:
            link.lost_at.append(now)
        link.error, link.is_refused = error, is_refused

    def forget(self, peer: int) -> None:
        """Drops what is known about a node that is not a member."""
        self._links.pop(peer, None)

    def describe(self, peer: int, now: int) -> LinkStatus:
        """Describes the connection to a member."""
        link = self._links.get(peer) or _LinkState()
        losses = sum(now < lost_at + LOSS_WINDOW_US for lost_at in link.lost_at)
        return LinkStatus(peer, not link.error, link.is_refused, link.error, losses)
