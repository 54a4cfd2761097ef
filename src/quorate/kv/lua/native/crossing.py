"""The part of `crossing.c` that is in Python."""

import struct
from collections.abc import Callable


class Crossing:
    """Lets C call a function that returns a tuple.

    Attributes:
        outcome: has one item, the latest result or exception. C stores it there, so that it owns no
            reference while it fills Lua's stack.
    """

    def __init__(self, function: Callable[..., tuple[object, ...]]) -> None:
        self.outcome: list[object] = [None]
        self._function = function

    def parts(self) -> tuple[object, object, bytes]:
        """Returns the arguments of `new_crossing`. C cannot look into the wrappers of lupa."""
        addresses = struct.pack("PP", id(self._function), id(self.outcome))
        return self._function, self._deliver, addresses

    def _deliver(self) -> object:
        """Gives lupa the outcome that C has left to it."""
        outcome, self.outcome[0] = self.outcome[0], None
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome
