"""A command that a state machine has failed to apply, and its place in the log."""

from collections.abc import Callable
from typing import NamedTuple


class Place(NamedTuple):
    """Where a command stands in the log; written `INDEX:POSITION`.

    Attributes:
        entry: the index of its entry.
        position: among all commands of that entry, executed or not, from 1.
    """

    entry: int
    position: int

    def __str__(self) -> str:
        return f"{self.entry}:{self.position}"


class ApplyError(Exception):
    """A machine has raised an exception in `apply`, which is the `__cause__` of this one.

    The state is useless afterwards: the command may have been applied in part.

    Attributes:
        place: of the command.
        command: encoded.
    """

    def __init__(self, place: Place, command: bytes) -> None:
        super().__init__(f"the state machine has failed in command {place} of the log")
        self.place = place
        self.command = command


Interceptor = Callable[[Place, bytes, Callable[[bytes], bytes]], bytes]
"""Gets the place of a command, the command, and the machine's `apply`; returns the reply."""
