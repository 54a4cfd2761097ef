"""How a node treats a node command, beyond what Redis's flags say.

A definition lists its traits, and a subcommand can add more. Other code asks for a trait,
never for a name.
"""

from enum import Enum, auto


class Trait(Enum):
    """One property of a command or subcommand."""

    # ------------------------------------------------------------------ admission

    ON_DATA = auto()
    """It reads or writes the data, and so needs the cluster."""
    NO_RULE = auto()
    """Every user may send it. Only the commands that it carries or stands for are checked."""
    ABOUT_USERS = auto()
    """It depends on the users, so it is checked even for a client that may do everything."""
    READS_USERS = auto()
    """It shows users. The node first confirms that its copy of them is current."""
    CHANGES_USERS = auto()
    """It waits like `READS_USERS`, and the connection's later commands see the changed users."""
    READS_SETTINGS = auto()
    """It shows or compares the cluster's settings. The node waits briefly for the current ones."""

    WHILE_SUBSCRIBED = auto()
    """A subscribed client may send it in RESP2 too, where replies look like messages."""

    # ------------------------------------------------------------------ transactions

    NOT_QUEUED = auto()
    """It is executed at once, even between `MULTI` and `EXEC`."""
    NOT_IN_TRANSACTION = auto()
    """It is refused between `MULTI` and `EXEC`."""
    COMMITS = auto()
    """It executes the open transaction. If it is refused, the transaction is dropped."""
    WATCHES = auto()
    """It guards the next transaction. If it is refused, that transaction is refused too."""
    SELECTS = auto()
    """In a transaction, its argument is the database of the commands after it."""

    # ------------------------------------------------------------------ inside other commands

    WRITE = auto()
    """Its function only returns a `Write`, so a session can carry it as a write on the data."""
    RELAYED = auto()
    """`QUORATE.ASK` can relay it to another member."""

    # ------------------------------------------------------------------ monitoring

    AUDITED = auto()
    """An accepted call gets a line in the node's log."""
    POLLED = auto()
    """Monitoring sends it all the time. It stays out of the slow log, which it would fill."""
    OBSERVES_NODE = auto()
    """Its client wants this particular node, and stays connected while the node cannot serve."""
    SHOWN_IF_VALID = auto()
    """`MONITOR` shows it only if its arguments are valid, like a command on the data."""
