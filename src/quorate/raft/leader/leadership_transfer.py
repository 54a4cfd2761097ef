"""A leader hands its leadership over (dissertation §3.10).

It accepts no more proposals, waits until the other server's log equals its own, and tells that
server to stand for election at once. If there is no new leader within an election timeout, it goes
on leading.
"""

from quorate.raft.configuration import NodeId


class LeadershipTransfer:
    """A transfer under way.

    Attributes:
        to: the next leader.
        expires_at: when the transfer times out, in microseconds.
        is_sent: the next leader was told to stand.
    """

    def __init__(self, to: NodeId, *, expires_at: int) -> None:
        self.to = to
        self.expires_at = expires_at
        self.is_sent = False
