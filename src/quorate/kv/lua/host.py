"""What the sandbox and its user know of each other."""

from typing import Final, NamedTuple, Protocol

from quorate.kv.errors import CommandError
from quorate.kv.replies import Reply

MAX_SCRIPT_STEPS: Final = 160_000
"""A script ends when `Host.steps` passes this number."""

UNITS_PER_STEP: Final = 15
"""Inside the sandbox, work is counted in units. An instruction of Lua costs 1.25."""


class LimitError(CommandError):
    """A limit has ended a script, which cannot catch that. Its writes are to be undone."""


class Registered(NamedTuple):
    """A function of a library."""

    name: bytes
    description: bytes | None
    flags: tuple[str, ...]


class Host(Protocol):
    """All that a script reaches.

    Attributes:
        steps: the work so far. Both the sandbox and the commands add to it.
    """

    steps: int

    @property
    def seed(self) -> int:
        """Where `math.random` starts. It is the same on every node."""

    def call(self, words: list[bytes], /) -> Reply:
        """Executes a command. Returns its error as a reply, or raises `LimitError`."""

    def may_call(self, words: list[bytes], /) -> bool | None:
        """Returns whether the user has the permissions; None if there is no such command."""

    def log(self, level: int, text: bytes, /) -> None:
        """Takes a line of `redis.log`, with a level from 0 (debug) to 3 (warning)."""
