"""A command that a state machine has failed to apply, and its place in the log."""

from collections.abc import Callable
from traceback import walk_tb
from typing import NamedTuple

MEMORY_RESERVE = [bytes(4 * 1024 * 1024)]
"""Is freed after a failure, so that a process at its limit on memory can still say where it was.

Its pages are never touched, so it takes only address space.
"""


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
    """A machine has raised an exception in `apply`.

    The state is useless afterwards: the command may have been applied in part.

    Attributes:
        place: of the command.
        command: encoded.
        original: the machine's exception.
    """

    def __init__(self, place: Place, command: bytes, original: Exception) -> None:
        super().__init__(f"the state machine has failed in command {place} of the log")
        self.place = place
        self.command = command
        self.original = original
        self.__cause__ = original  # compiled code ignores the `from` of `raise`

    @property
    def cause(self) -> str:
        """Type and origin of the machine's exception; not its text, which may hold values."""
        origin = ""
        for frame, line in walk_tb(self.original.__traceback__):
            file = "/".join(frame.f_code.co_filename.split("/")[-2:])
            origin = f" in {file}, line {line}"
        return f"{type(self.original).__name__}{origin}"


Interceptor = Callable[[Place, bytes, Callable[[bytes], bytes]], bytes]
"""Gets the place of a command, the command, and the machine's `apply`; returns the reply."""
