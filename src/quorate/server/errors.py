"""Why a server does not start, or ends in order to start again."""


class StartError(Exception):
    """The server cannot start; the text says what is wrong and what to do."""


class ClusterExistsError(StartError):
    """The node has no data and was to found a cluster, but that cluster exists already."""


class HealingOrderedError(Exception):
    """The server has stopped in order to restart without data (`server.healing`).

    Attributes:
        servers: the client addresses of the other members.
    """

    def __init__(self, servers: tuple[str, ...]) -> None:
        super().__init__()
        self.servers = servers
