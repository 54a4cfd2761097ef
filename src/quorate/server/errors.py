"""Why a node does not start, or ends in order to start again."""


class StartError(Exception):
    """The node cannot start; the text says what is wrong and what to do."""


class ClusterExistsError(StartError):
    """The node has no data and was to found a cluster, but that cluster exists already.

    Attributes:
        servers: the client addresses of the members that were asked.
    """

    def __init__(self, text: str, servers: tuple[str, ...]) -> None:
        super().__init__(text)
        self.servers = servers


class WrongDirectoryError(StartError, ValueError):
    """A program has given its node the directory of another node or cluster."""


class HealingOrderedError(Exception):
    """The node has stopped in order to restart without data (`server.life.healing`).

    Attributes:
        servers: the client addresses of the other members.
    """

    def __init__(self, servers: tuple[str, ...]) -> None:
        super().__init__()
        self.servers = servers
