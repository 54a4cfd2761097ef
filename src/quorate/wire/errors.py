"""Errors caused by the other end of a connection: protocol violations and rejections.

Each error closes only the connection on which it occurred. Bugs in our own code use `assert`.
"""


class ProtocolError(Exception):
    """The other end of a RESP connection broke the protocol; the connection has to be closed.

    The text is Redis's own where Redis has one for the case, without the code `ERR` in front.

    Attributes:
        requests: the complete requests that arrived before the error in the same bytes. They are
            answered before the error is sent. Always empty for replies.
    """

    def __init__(self, text: str, requests: list[list[bytes]] | None = None) -> None:
        super().__init__(text)
        self.requests = [] if requests is None else requests


class PeerProtocolError(Exception):
    """Another node broke the protocol between nodes; the error text says which node and how."""


class PeerRefusedError(PeerProtocolError):
    """Another node rejects this node. The error message contains its reason.

    Attributes:
        was_removed: whether the reason is that this node was removed from the cluster.
        is_outdated: whether the reason is that a newer data directory of this node exists.
        has_data: whether the other node has an entry or a snapshot.
        has_lost_data: whether the reason is that the peer knows this node by another data id.
    """

    def __init__(
        self,
        text: str,
        *,
        was_removed: bool = False,
        is_outdated: bool = False,
        has_data: bool = False,
        has_lost_data: bool = False,
    ) -> None:
        super().__init__(text)
        self.was_removed = was_removed
        self.is_outdated = is_outdated
        self.has_data = has_data
        self.has_lost_data = has_lost_data
