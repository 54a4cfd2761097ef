"""What earlier commands of a connection mean for later ones, until `RESET` or its end.

Programs send several commands together and read the replies later. If a command that would change
this state is refused, later commands must not take effect where they were not meant to: in database
0 instead of the requested one, or one by one instead of as a transaction. So the later commands are
refused, until the client ends that state.
"""

from quorate.kv.errors import CommandError
from quorate.node.transactions import TransactionState
from quorate.wire.resp_reply import RespVersion

ALL_REQUESTS = -1
"""As `muted_requests`: the present request and all later ones."""


class ConnectionState:
    """The state of a connection, as it is at first and after `RESET`.

    Attributes:
        protocol: of the replies: 2 or 3.
        name: set by the client.
        library: the name of the client's library, as it has told.
        library_version: the same.
        muted_requests: how many requests get no reply, from the present one on.
        transactions: the open one, and the watched keys.
        database: the number of the chosen one; None after one was chosen that does not exist.
    """

    def __init__(self) -> None:
        self.protocol: RespVersion = 2
        self.name = b""
        self.library = b""
        self.library_version = b""
        self.muted_requests = 0
        self.transactions = TransactionState()
        self.database: int | None = 0

    def chosen_database(self, databases: int) -> int:
        """Returns the number of the database. Refuses a command on keys while none is chosen.

        Args:
            databases: how many there are.
        """
        if self.database is None:
            there = (
                "is only database 0" if databases == 1 else f"are databases 0 to {databases - 1}"
            )
            raise CommandError(
                f"no database is selected: there {there}, and another one was asked for. "
                "Go on with SELECT 0 or RESET"
            )
        return self.database
