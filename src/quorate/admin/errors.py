"""The exception that makes a CLI command fail, and the exit statuses (docs/reference/cli.md)."""

import enum


class ExitStatus(enum.IntEnum):
    """The exit statuses of all commands."""

    FAILED = 1
    """The environment prevents the operation, or the answer is no (`get` of a missing key)."""
    USAGE = 2
    """The command line, an environment variable or the configuration file is wrong."""
    NOT_EXECUTED = 3
    """The operation was not executed and never will be."""
    OUTCOME_UNKNOWN = 4
    """The write was executed once or not at all, or `import --check` is incomplete."""
    UNAVAILABLE = 5
    """No node answered the read in time."""
    LOCK_LOST = 123
    """`quorate lock` lost its lock. High numbers avoid the wrapped command's own statuses."""
    LOCK_TAKEN = 124
    """Others held the lock until the timeout. timeout(1) uses 124 to 127 in the same way."""
    LOCK_FAILED = 125
    """`quorate lock` itself has failed, for example because the cluster refuses it."""
    NOT_EXECUTABLE = 126
    NOT_FOUND = 127
    INTERRUPTED = 130
    """Ctrl-C, with the number that shells use for it."""


class CommandFailure(Exception):  # noqa: N818 - it also reports answers that are not errors
    """Aborts a command, with one line on standard error that says what is wrong and what to do."""

    def __init__(self, message: str, status: ExitStatus = ExitStatus.FAILED) -> None:
        super().__init__(message)
        self.status = status
