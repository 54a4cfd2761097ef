"""The failures of a `LinkRequest` that no node has served."""

from quorate.client.core.errors import ClerkError
from quorate.protocol.overload import OVERLOADED


class NoRouteError(Exception):
    """No node could serve a request. `refusal` holds the reason if a retry would not help."""

    def __init__(self, text: str, refusal: ClerkError | None = None) -> None:
        super().__init__(text)
        self.refusal = refusal


class OverloadedError(NoRouteError):
    """A write has waited too long for other writes."""

    def __init__(self) -> None:
        super().__init__(OVERLOADED)


class ClusterMovedError(NoRouteError):
    """A request is valid only in a cluster that the client has left."""

    def __init__(self) -> None:
        super().__init__("the cluster was replaced by a restored one, which may lack them")
