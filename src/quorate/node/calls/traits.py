"""Traits, which declare how a node treats a command beyond what Redis's flags express.

A node command's definition lists its traits, and a subcommand can add more. Other code checks for a
trait, never for a command name.
"""

from enum import Enum, auto


class Trait(Enum):
    """One property of a command or subcommand."""

    # ------------------------------------------------------------------ admission

    ON_DATA = auto()
    """The command reads or writes the data, and so needs the cluster."""
    NO_RULE = auto()
    """Every user may send the command. Only the commands it carries or stands for are checked."""
    ABOUT_USERS = auto()
    """The command depends on the users, so it is checked even for an unrestricted client."""
    READS_USERS = auto()
    """The command shows users. The node first confirms that its copy of them is current."""
    CHANGES_USERS = auto()
    """The command waits like `READS_USERS`, and the connection's later commands see its change."""
    READS_SETTINGS = auto()
    """The command shows or compares cluster settings. The node waits briefly for current ones."""

    WHILE_SUBSCRIBED = auto()
    """A subscribed client may send the command even in RESP2, where replies resemble messages."""

    # ------------------------------------------------------------------ transactions

    NOT_QUEUED = auto()
    """The command is executed immediately, even between `MULTI` and `EXEC`."""
    NOT_IN_TRANSACTION = auto()
    """The command is rejected between `MULTI` and `EXEC`."""
    COMMITS = auto()
    """The command executes the open transaction. Rejecting it discards the transaction."""
    SELECTS = auto()
    """In a transaction, the command's argument selects the database for later commands."""

    # ------------------------------------------------------------------ inside other commands

    WRITE = auto()
    """The command's function only returns a `Write`, so a session can carry it as a data write."""
    RELAYED = auto()
    """`QUORATE.ASK` can relay the command to another member."""

    # ------------------------------------------------------------------ monitoring

    AUDITED = auto()
    """An accepted call gets a line in the node's log."""
    POLLED = auto()
    """Monitoring tools poll the command. It is left out of the slow log, which it would fill."""
    OBSERVES_NODE = auto()
    """The client wants this particular node, and stays connected while the node cannot serve."""
    SHOWN_IF_VALID = auto()
    """`MONITOR` shows the command only if its arguments are valid, as for a data command."""
