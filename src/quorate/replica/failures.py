"""A command that a state machine has failed to apply, and its position in the log."""

from collections.abc import Callable
from traceback import walk_tb
from typing import NamedTuple

MEMORY_RESERVE = [bytes(4 * 1024 * 1024)]
"""Freed after a failure, so that a process that is out of memory can still report the command.

Its pages are never touched, so it takes only address space.
"""


class Place(NamedTuple):
    """The location of a command in the log, written as `INDEX:POSITION`.

    Attributes:
        entry: the index of its entry.
        position: its position among all commands of that entry, executed or not, starting at 1.
    """

    entry: int
    position: int

    def __str__(self) -> str:
        return f"{self.entry}:{self.position}"


class ApplyError(Exception):
    """A state machine has raised an exception in `apply`.

    The state is unusable afterwards: the command may have been applied in part.

    Attributes:
        place: where the command is in the log.
        command: the encoded command.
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
        """The type and origin of the exception, without its text, which may hold user data."""
        origin = ""
        for frame, line in walk_tb(self.original.__traceback__):
            file = "/".join(frame.f_code.co_filename.split("/")[-2:])
            origin = f" in {file}, line {line}"
        return f"{type(self.original).__name__}{origin}"


Interceptor = Callable[[Place, bytes, Callable[[bytes], bytes]], bytes]
"""Called with a `Place`, the command, and the machine's `apply`; returns the reply."""
