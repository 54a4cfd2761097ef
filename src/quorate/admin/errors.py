"""How a command fails: one line on standard error, and an exit status (docs/reference/cli.md)."""

import enum


class ExitStatus(enum.IntEnum):
    """The exit statuses of all commands."""

    FAILED = 1
    """The environment prevents it, or the answer is no: `get` of a missing key."""
    USAGE = 2
    """The command line, an environment variable or the configuration file is wrong."""
    NOT_EXECUTED = 3
    """The operation was not executed and never will be."""
    OUTCOME_UNKNOWN = 4
    """The write was executed once or not at all."""
    UNAVAILABLE = 5
    """No node answered the read in time."""
    LOCK_LOST = 123
    """`quorate lock` has lost its lock. Its statuses are high, to differ from its command's."""
    LOCK_TAKEN = 124
    """Others held the lock until the timeout. timeout(1) uses 124 to 127 in the same way."""
    LOCK_FAILED = 125
    """`quorate lock` itself has failed, for example because the cluster refuses it."""
    NOT_EXECUTABLE = 126
    NOT_FOUND = 127
    INTERRUPTED = 130
    """Ctrl-C, with the number that shells use for it."""


class CommandFailure(Exception):  # noqa: N818 - it also reports answers that are not errors
    """Ends the command, with one line that says what is wrong and what to do."""

    def __init__(self, message: str, status: ExitStatus = ExitStatus.FAILED) -> None:
        super().__init__(message)
        self.status = status
